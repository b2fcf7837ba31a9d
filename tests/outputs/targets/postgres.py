"""PostgreSQL with TLS and SCRAM."""

import contextlib
import hashlib
import json
import os
import pathlib
import pwd
import shutil
import signal
import subprocess
import tempfile

from stage import HOST, Server, succeed

from targets import PASSWORD, WRONG_PASSWORD

# Without a unique key, which would hide a row that is sent twice.
TABLE = "CREATE TABLE readings (arrival bigserial, device text, n integer, padding text)"
FIELDS = {"device": "device.id", "n": "json.n"}
INITDB_OPTIONS = ["-Upostgres", "-EUTF8", "--no-locale", "--no-sync", "--auth-local=trust", "--auth-host=scram-sha-256"]
CACHE = pathlib.Path(__file__).resolve().parents[2] / ".cache"


def programs():
    found = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    assert found, "initdb is missing: install the Debian package postgresql"
    return found[-1].parent


def initialize(data, through):
    """Creates a data directory for the owner of its parent. `initdb` is slow, so later cases copy its first result."""
    initdb = [programs() / "initdb", *INITDB_OPTIONS]
    key = hashlib.sha256(repr((initdb, initdb[0].stat().st_mtime_ns, os.geteuid())).encode()).hexdigest()
    template = CACHE / f"postgres-{key[:16]}"
    if template.exists():
        succeed("cp", "--archive", template, data)
        succeed("chown", "--recursive", f"--reference={data.parent}", data)
        return
    succeed("setpriv", *through, *initdb, "-D", data, cwd=data.parent)
    CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        copy = shutil.copytree(data, pathlib.Path(folder) / "data")
        # Another case may have been faster.
        with contextlib.suppress(OSError):
            copy.rename(template)


class Database(Server):
    """Empty. Stopping it is a crash, after which it recovers from its log."""

    def __init__(self, stage):
        self.stage, self.port, self.home = stage, stage.port(), stage.folder / "postgres"
        self.ca, certificate, key = stage.certificate()
        self.home.mkdir()
        own = [self.home, shutil.copy(certificate, self.home / "cert.pem"), shutil.copy(key, self.home / "key.pem")]
        through, data = [], self.home / "data"
        # It refuses to run as root.
        if os.geteuid() == 0:
            user = pwd.getpwnam("nobody")
            through = [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]
            for path in own:
                os.chown(path, user.pw_uid, user.pw_gid)
        initialize(data, through)
        settings = ["--fsync=off", "--ssl=on", f"--ssl_cert_file={own[1]}", f"--ssl_key_file={own[2]}"]
        command = [programs() / "postgres", "-D", data, "-h", HOST, "-p", str(self.port), "-k", self.home, *settings]
        super().__init__(stage, "postgres", command, ending=signal.SIGQUIT, through=through)
        self.address = ["-h", self.home, "-p", str(self.port), "-U", "postgres"]
        self.start()

    def start(self):
        super().start()
        asking = [programs() / "pg_isready", "-q", *self.address]
        self.wait_until(lambda: subprocess.run(asking, check=False).returncode == 0)

    def sql(self, statements, *, user="postgres", database="iot"):
        options = ["-XqAt", "-v", "ON_ERROR_STOP=1", *self.address, "-U", user, "-d", database]
        environment = self.stage.environment | {"PGCLIENTENCODING": "UTF8"}
        return succeed(programs() / "psql", *options, input=statements, env=environment)

    def rows(self, query):
        return json.loads(self.sql(f"SELECT coalesce(json_agg(found), '[]') FROM ({query}) found"))


class Target(Database):
    is_exactly_once = True

    def __init__(self, stage):
        super().__init__(stage)
        self.sql(f"CREATE USER rookery PASSWORD '{PASSWORD}'; CREATE DATABASE iot OWNER rookery", database="postgres")
        self.sql(TABLE, user="rookery")

    def output(self, *, port=None, password=PASSWORD, table="readings", fields=FIELDS, tls=None):
        url, tls = (
            f"postgres://rookery@{HOST}:{port or self.port}/iot",
            {"ca": {"file": str(self.ca)}} if tls is None else tls,
        )
        return {
            "fields": fields,
            "postgres": {"url": url, "table": table, "password": self.stage.secret(password), "tls": tls},
        }

    @contextlib.contextmanager
    def throttled(self, _line):
        self.sql("ALTER USER rookery CONNECTION LIMIT 1")
        yield
        self.sql("ALTER USER rookery CONNECTION LIMIT -1")
        assert "too many connections" in self.log.read_text()

    def mistakes(self):
        yield "login", "password", self.output(password=WRONG_PASSWORD)
        yield "tls", "certificate", self.output(tls={"ca": {"file": str(self.stage.certificate()[0])}})
        yield "table", "raedings", self.output(table="raedings")
        yield "columns", "celsius", self.output(fields=FIELDS | {"celsius": "json.t"})

    def arrivals(self):
        return [(row["device"], row["n"]) for row in self.rows("SELECT device, n FROM readings ORDER BY arrival")]
