"""PostgreSQL tables and URLs as people have them."""

from plant import Plant, check_arrivals, numbered
from stage import same


def output_with(database, postgres, **keys):
    output = database.output(**keys)
    return output | {"postgres": output["postgres"] | postgres}


def unique_keys(stage, database):
    """A burst used to get equal times in PostgreSQL, and rows that were left out counted as sent."""
    database.sql(
        """CREATE TABLE series (at timestamptz PRIMARY KEY);
        CREATE TABLE single (n integer PRIMARY KEY);
        CREATE TABLE items (n integer PRIMARY KEY);
        CREATE TABLE latest (kind integer UNIQUE, n integer, note text DEFAULT 'default');
        INSERT INTO latest VALUES (0, -1, 'kept')""",
        user="rookery",
    )
    plant = Plant(stage)
    plant.apply(
        series=database.output(table="series", fields={"at": "time"}),
        single=database.output(table="single", fields={"n": "json.half"}),
        items=database.output(table="items", fields={"n": "item"}) | {"each": "[-1, json.half]"},
        latest=output_with(database, {"upsert": ["kind"]}, table="latest", fields={"kind": "json.kind", "n": "json.n"}),
    )
    plant.client().publish(*({"n": n, "half": n // 2, "kind": n % 2 if n < 98 else None} for n in range(100)))
    plant.until_status("series", sent=100, ignored=0)
    plant.until_status("single", sent=50, ignored=50, ignoredRows=50)
    plant.until_status("items", sent=50, ignored=50, ignoredRows=149)
    plant.until_status("latest", sent=100, ignored=0)
    same([len(database.rows(f"TABLE {table}")) for table in ("series", "single", "items")], [100, 50, 51])
    same(database.sql("TABLE latest ORDER BY n").split(), ["0|96|kept", "1|97|default", "|98|default", "|99|default"])
    assert 'result="ignored"} 50' in plant.node.metrics()
    plant.apply(out=output_with(database, {"upsert": ["device"]}))
    assert "no unique key" in plant.node.run("output", "test", "out", code=1)


def unusual_tables(stage, database):
    database.sql(
        """CREATE DOMAIN required AS text NOT NULL DEFAULT 'x';
        CREATE TABLE domains (gone integer, n integer, other required); ALTER TABLE domains DROP gone;
        CREATE TABLE deferred (n integer UNIQUE DEFERRABLE);
        CREATE TABLE ruled (n integer);
        CREATE RULE copied AS ON INSERT TO ruled DO ALSO INSERT INTO readings (n) VALUES (NEW.n);
        CREATE TABLE blobs (raw bytea, letters text, n integer)""",
        user="rookery",
    )
    database.sql("CREATE TABLE foreign_owned (id serial, n integer); GRANT INSERT ON foreign_owned TO rookery")
    tables = ["domains", "deferred", "ruled"]
    outputs = {table: database.output(table=table, fields={"n": "json.n"}) for table in [*tables, "foreign_owned"]}
    fields = {"raw": "bytes(json.text)", "letters": "bytes(json.text)", "n": "json.n"}
    plant = Plant(stage)
    plant.apply(blobs=database.output(table="blobs", fields=fields), **outputs)
    plant.client().publish({"n": 7, "text": "a\0\\"})
    for table in [*tables, "blobs"]:
        plant.until_status(table, sent=1)
        same(database.rows(f"SELECT n FROM {table}"), [{"n": 7}])
    same(database.rows("SELECT raw, letters FROM blobs"), [{"raw": "\\x61005c", "letters": "YQBc"}])
    assert "foreign_owned_id_seq" in plant.node.run("output", "test", "foreign_owned", code=1)
    plant.until_status("foreign_owned", state="retrying", waiting=1, dead=0)


def statement_exceeds_limit(stage, database):
    """A batch that exceeded a limit of the database used to be retried at the same size forever."""
    database.sql(
        """CREATE TABLE limits AS SELECT 0 AS rows_max, '53400' AS code;
        CREATE TABLE limited (n integer);
        CREATE FUNCTION check_size() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF (SELECT count(*) FROM added) > (SELECT rows_max FROM limits) THEN
                RAISE 'too large' USING ERRCODE = (SELECT code FROM limits);
            END IF;
            RETURN NULL;
        END $$;
        CREATE TRIGGER size AFTER INSERT ON limited REFERENCING NEW TABLE AS added EXECUTE FUNCTION check_size()""",
        user="rookery",
    )
    plant = Plant(stage)
    plant.apply(out=database.output(table="limited", fields={"n": "json.n"}))
    with plant.paused():
        plant.client().publish(*numbered(range(200)))
    # If even one row is too much, the database is at fault, and nothing becomes a dead letter.
    plant.until_status(state="retrying", waiting=200, dead=0)
    database.sql("UPDATE limits SET rows_max = 20, code = '53200'")
    plant.until_status(waiting=0, sent=200, dead=0)
    same(database.rows("TABLE limited ORDER BY n"), numbered(range(200)))


def trigger_refuses_rows(stage, database):
    """An unlisted SQLSTATE used to block the whole batch. While the trigger fails for every row, nothing is dropped."""
    database.sql(
        """CREATE TABLE known (id integer);
        CREATE FUNCTION look_up() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN SELECT id INTO STRICT NEW.n FROM known WHERE id = NEW.n; RETURN NEW; END';
        CREATE TRIGGER look_up BEFORE INSERT ON readings FOR EACH ROW EXECUTE FUNCTION look_up()""",
        user="rookery",
    )
    plant = Plant(stage)
    plant.apply(out=database.output())
    plant.client().publish(*numbered(range(8)))
    plant.until_problem("P0002")
    plant.until_status(waiting=8, dead=0)
    with plant.paused():
        database.sql("INSERT INTO known VALUES (2), (3), (5), (7)")
    plant.until_status(state="ok", waiting=0, sent=4, dead=4)
    check_arrivals(database, {"d1": [2, 3, 5, 7]})


def url_parameters(stage, database):
    plant = Plant(stage)
    url = database.output()["postgres"]["url"]
    database.sql(
        """ALTER TABLE readings ADD program text DEFAULT current_setting('application_name'),
            ADD zone text DEFAULT current_setting('TimeZone')"""
    )
    query = "sslmode=require&channel_binding=require&application_name=site&options=-c%20TimeZone%3DEurope/Riga"
    outputs = {
        "out": output_with(database, {"url": f"{url}?{query}"}),
        "plain": output_with(database, {"url": f"{url}?sslmode=disable"}),
        "unverified": output_with(database, {"url": f"{url}?sslmode=require"}),
    }
    del outputs["plain"]["postgres"]["tls"], outputs["unverified"]["postgres"]["tls"]
    plant.apply(**outputs)
    plant.client().publish({"n": 1})
    plant.until_problem("tls.ca", "unverified")
    plant.until_status("plain", sent=1)
    plant.until_status(sent=1)
    same(database.rows("SELECT zone FROM readings WHERE program = 'site'"), [{"zone": "Europe/Riga"}])
