"""REST over one connection, since a handshake costs a debug build more than most calls."""

import base64
import datetime
import http.client
import json
import ssl
import urllib.parse
import uuid

from nodes import TOKEN
from stage import HOST, PATIENCE_S, until

OWN, YANDEX = "/rookery/v1", "/iot-devices/v1"
OK, INVALID_ARGUMENT, NOT_FOUND, ALREADY_EXISTS, PERMISSION_DENIED, RESOURCE_EXHAUSTED = 0, 3, 5, 6, 7, 8
DEADLINE_EXCEEDED, FAILED_PRECONDITION, ABORTED, UNAVAILABLE, UNAUTHENTICATED = 4, 9, 10, 14, 16


def encoded(payload):
    return base64.b64encode(payload).decode()


def moment(text):
    return datetime.datetime.fromisoformat(text)


def now():
    return datetime.datetime.now(datetime.UTC)


class Api:
    """For one thread. A path that begins with a slash is whole, others are below /rookery/v1."""

    def __init__(self, node, token=TOKEN, timeout=PATIENCE_S):
        trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
        self.connection = http.client.HTTPSConnection(HOST, node.ports["api"], context=trust, timeout=timeout)
        self.headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        self.trouble = None

    def open(self, method, path, body=None, headers=None, **query):
        """A `body` that is a text is sent as it is. A call to a device gets a new idempotency key by default."""
        headers = ({"idempotency-key": uuid.uuid4().hex} if path.endswith(":call") else {}) | (headers or {})
        path = path if path.startswith("/") else f"{OWN}/{path}"
        path += f"?{urllib.parse.urlencode(query, quote_via=urllib.parse.quote)}" if query else ""
        body = json.dumps(body) if isinstance(body, dict) else body
        self.connection.request(method, path, body and body.encode(), self.headers | headers)
        return self.connection.getresponse()

    def once(self, *request, **options):
        """The status code of gRPC and the text of the answer, or `None` if the node is unavailable."""
        try:
            answer = self.open(*request, **options)
            text = answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            self.trouble = error
            return None
        code, self.trouble = OK if answer.status == 200 else json.loads(text)["code"], text
        return None if code == UNAVAILABLE else (code, text)

    def attempt(self, *request, **options):
        return until(lambda: self.once(*request, **options), lambda: f"an answer to {request[:2]}: {self.trouble}")

    def text(self, *request, **options):
        code, text = self.attempt(*request, **options)
        assert code == OK, f"{request!r:.300} {options!r:.300}: {text}"
        return text

    def call(self, *request, **options):
        return json.loads(self.text(*request, **options))

    def get(self, path, **query):
        return self.call("GET", path, **query)

    def refused(self, codes, *request, **options):
        """Returns the message. `codes` is one status code, or several."""
        code, text = self.attempt(*request, **options)
        codes = [codes] if isinstance(codes, int) else codes
        assert code in codes, f"{request!r:.300} {options!r:.300} gets {code}, not {codes}: {text:.500}"
        return json.loads(text)["message"]

    def pages(self, path, field, **query):
        found, token = [], ""
        while True:
            page = self.get(path, **query, pageToken=token)
            found.append(page.get(field, []))
            if not (token := page.get("nextPageToken")):
                return found
            assert len(found) < 100, "the pages have no end"
