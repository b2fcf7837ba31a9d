"""JWTs that are signed with a shared secret, for tests that need many tokens and no provider."""

import base64
import hmac
import json
import time
from typing import Any


def encoded(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).decode().rstrip("=")


def signed_token(secret: str, claims: dict[str, Any], bits: int = 256) -> str:
    """Expires in an hour by default. A claim of None is omitted."""
    claims = {"exp": int(time.time()) + 3600} | claims
    claims = {name: value for name, value in claims.items() if value is not None}
    content = ".".join(encoded(json.dumps(it).encode()) for it in ({"alg": f"HS{bits}", "typ": "JWT"}, claims))
    return f"{content}.{encoded(hmac.digest(secret.encode(), content.encode(), f'sha{bits}'))}"
