"""ClickHouse, which an `http` target reaches with `body: lines`."""

import http.client
import json
import signal
import urllib.parse

from stage import HOST, PATIENCE_S, Server, installed, listens

from targets import PASSWORD, WRONG_PASSWORD

CONFIGURATION = """<yandex>
  <logger><level>warning</level><console>1</console></logger>
  <listen_host>{host}</listen_host>
  <http_port>{port}</http_port>
  <path>{home}/</path>
  <mark_cache_size>5368709120</mark_cache_size>
  <users_config>{users}</users_config>
</yandex>"""
USERS = f"""<yandex>
  <profiles><default><max_threads>1</max_threads></default></profiles>
  <quotas><default/></quotas>
  <users><default>
    <password>{PASSWORD}</password><networks><ip>{HOST}</ip></networks><profile>default</profile><quota>default</quota>
  </default></users>
</yandex>"""


class Target(Server):
    is_exactly_once = False

    def __init__(self, stage):
        self.stage, self.port, home = stage, stage.port(), stage.folder / "clickhouse"
        text = CONFIGURATION.format(
            host=HOST, port=self.port, home=home, users=stage.file("clickhouse/users.xml", USERS)
        )
        path = stage.file("clickhouse/config.xml", text)
        command = [installed("clickhouse-server", "clickhouse-server"), f"--config-file={path}"]
        # The table below does not survive a kill in the middle of an INSERT.
        super().__init__(stage, "clickhouse", command, ending=signal.SIGTERM)
        self.start()
        # This engine keeps rows in the order in which they came.
        self.query("CREATE TABLE readings (device String, n Int32) ENGINE = Log")

    def start(self):
        super().start()
        self.wait_until(lambda: listens(self.port))

    def query(self, statement):
        connection = http.client.HTTPConnection(HOST, self.port, timeout=PATIENCE_S)
        connection.request("POST", "/", statement, {"X-ClickHouse-User": "default", "X-ClickHouse-Key": PASSWORD})
        answer = connection.getresponse()
        assert answer.status == 200, answer.read()
        return answer.read().splitlines()

    def output(self, *, port=None, password=PASSWORD):
        url = (
            f"http://{HOST}:{port or self.port}/?query={urllib.parse.quote('INSERT INTO readings FORMAT JSONEachRow')}"
        )
        headers = {"X-ClickHouse-User": "default", "X-ClickHouse-Key": self.stage.secret(password)}
        return {
            "fields": {"device": "device.id", "n": "json.n"},
            "http": {"url": url, "headers": headers, "body": "lines"},
        }

    def mistakes(self):
        yield "login", "401", self.output(password=WRONG_PASSWORD)

    def arrivals(self):
        rows = map(json.loads, self.query("SELECT device, n FROM readings FORMAT JSONEachRow"))
        return [(row["device"], row["n"]) for row in rows]
