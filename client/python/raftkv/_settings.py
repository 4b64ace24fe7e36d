"""Endpoints, TLS and logins, from arguments or from the variables of kvctl. No message repeats a secret."""

import math
import os
import re
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from ._tls import File, Tls

Login = Callable[[], str]
"""Returns the header field `Authorization` for the next request."""

LOCAL_NODES = "http://localhost:8080,http://localhost:8081,http://localhost:8082"


@dataclass(frozen=True, repr=False)
class Settings:
    urls: list[str]
    tls: Tls | None
    login: Login | None
    timeout: float
    is_network_trusted: bool = False
    has_default_urls: bool = False

    @property
    def has_login_files(self) -> bool:
        """Whether a refused login can be cured while the program runs."""
        return isinstance(self.login, _TokenFile) or bool(self.tls and self.tls.has_certificate)


def _variable(name: str) -> str | None:
    return os.environ.get(f"KVCTL_{name}") or None


def are_defaults(endpoints: str | Sequence[str] | None) -> bool:
    return endpoints is None and not _variable("ENDPOINTS")


def trusts_network(given: bool | None) -> bool:
    if given is None:
        return (_variable("TRUSTED_NETWORK") or "").lower() in ("true", "1")
    # The text "false" must not turn it on.
    if not isinstance(given, bool):
        raise TypeError(f"trusted_network must be True or False, not {given!r}")
    return given


def positive_seconds(name: str, seconds: float) -> float:
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name} must be a positive number of seconds, not {seconds}")
    return seconds


def endpoints_of(endpoints: str | Sequence[str] | None, *, has_tls_files: bool) -> list[str]:
    setting = "KVCTL_ENDPOINTS=" if endpoints is None else ""
    if endpoints is None:
        # An empty variable is a slip in a script, and must not select the local cluster.
        endpoints = os.environ.get("KVCTL_ENDPOINTS", LOCAL_NODES)
    given = endpoints.split(",") if isinstance(endpoints, str) else endpoints
    urls = [_stripped("an endpoint", url).rstrip("/") for url in given]
    if not any(urls):
        raise ValueError("the list of endpoints is empty: name at least one, such as http://localhost:8080")
    if not all(urls):
        raise ValueError("the list of endpoints has an empty entry: remove the extra comma")
    if any("@" in url for url in urls):
        raise ValueError("an endpoint contains a login: remove it, and pass user and password, or a token")
    for url in urls:
        if not _is_url(url):
            scheme = "https" if has_tls_files or _variable("TLS_CA") or _variable("TLS_CERT") else "http"
            meant = ",".join(dict.fromkeys(_url_meant_by(each, scheme) for each in urls))
            raise ValueError(
                f"the endpoint {url!r} is no URL: name the HTTP port of each node. With the default ports, write "
                f"{setting}{meant}, which kvctl accepts too"
            )
    return list(dict.fromkeys(urls))


def _url_meant_by(endpoint: str, scheme: str) -> str:
    """kvctl also takes the native port. By convention, the nodes at 7001 and 7002 serve HTTP at 8080 and 8081."""
    if _is_url(endpoint):
        return endpoint
    if not (parts := re.fullmatch(r"([\w.-]+|\[[\w:.]+\])(?::([0-9]{1,5}))?", endpoint)):
        return f"{scheme}://HOST:8080"
    port = int(parts[2] or 7001)
    return f"{scheme}://{parts[1]}:{port - 7001 + 8080 if 7001 <= port <= 7009 else port}"


def _stripped(name: str, text: object) -> str:
    if not isinstance(text, str):
        raise TypeError(f"{name} must be a str, not {type(text).__name__}: convert the argument")
    return text.strip()


def _is_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return bool(
            re.fullmatch(r"https?://[^\s?#]+", url) and (parts.hostname or "").encode("idna") and parts.port != 0
        )
    except ValueError:
        return False


def tls_of(endpoints: list[str], ca: File | None, cert: File | None, key: File | None) -> Tls | None:
    ca, cert, key = ca or _variable("TLS_CA"), cert or _variable("TLS_CERT"), key or _variable("TLS_KEY")
    if not (ca or cert or key):
        return Tls(None, None, None) if any(url.startswith("https:") for url in endpoints) else None
    if plain := [url for url in endpoints if url.startswith("http:")]:
        raise ValueError(f"TLS is configured, but {plain[0]} does not use it: name endpoints that begin with https://")
    if bool(cert) != bool(key):
        raise ValueError("a client certificate needs both tls_cert and tls_key (KVCTL_TLS_CERT and KVCTL_TLS_KEY)")
    return Tls(ca, cert, key)


def login_of(token: str | None, token_file: File | None, user: str | None, password: str | None) -> Login | None:
    if [token, token_file, user].count(None) < 2:
        raise ValueError("token, token_file and user exclude each other: give one")
    if token is None and token_file is None and user is None:
        user = _variable("USER")
        if password is None:
            token, token_file = _variable("TOKEN"), _variable("TOKEN_FILE")
    if token is not None or token_file is not None:
        if token is None and token_file is not None:
            return _TokenFile(token_file)
        field = _bearer(token or "")
    elif user is not None:
        field = _basic(user, password)
    elif password is not None:
        raise ValueError("the password has no user: pass user, or set KVCTL_USER")
    else:
        return None
    return lambda: field


def _bearer(token: str) -> str:
    if not re.fullmatch("[!-~]+", token := _stripped("the token", token)):
        raise ValueError("the token is empty or has invalid characters: use the output of `kvctl token issue`")
    return f"Bearer {token}"


def _basic(user: str, password: str | None) -> str:
    password = password or _variable("PASSWORD")
    if password is None and (file := _variable("PASSWORD_FILE")):
        password = _read("password", file).partition("\n")[0]
    if password is None and ":" not in user:
        raise ValueError("the user has no password: pass one, or set KVCTL_PASSWORD or KVCTL_PASSWORD_FILE")
    login = user if password is None else f"{user}:{password}"
    return f"Basic {b64encode(login.encode(errors='surrogateescape')).decode()}"


def _read(kind: str, file: File) -> str:
    try:
        return Path(file).read_text(encoding="utf-8-sig", errors="surrogateescape")
    except OSError as error:
        # The name is left out, since it is the secret itself if two settings were confused.
        raise ValueError(f"the {kind} file cannot be read: {error.strerror}") from None


class _TokenFile:
    """Reads the file for each request. The last token stays in use while the file is missing or invalid."""

    def __init__(self, file: File) -> None:
        self._file = os.path.abspath(file)
        self._field = _bearer(_read("token", file))

    def __call__(self) -> str:
        with suppress(ValueError):
            self._field = _bearer(_read("token", self._file))
        return self._field
