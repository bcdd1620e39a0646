"""URLs that start with `rm://`."""

import contextlib
from typing import Any
from urllib.parse import SplitResult, parse_qs, parse_qsl, unquote, urlsplit

from ._errors import InvalidArgument
from ._native import Tls

_TLS_OPTIONS = ("tls_ca", "tls_cert", "tls_key", "tls_server_name")
_FLAG_OPTIONS = ("cache", "insecure", "reclaim_on_exit")
_DURATION_OPTIONS = ("connect_timeout", "lease")
_OPTIONS = ("endpoint", "name", *_FLAG_OPTIONS, *_DURATION_OPTIONS, *_TLS_OPTIONS)
# The URL options of tooz's other drivers, and their equivalents.
_ALIASES = {"timeout": "connect_timeout", "lock_timeout": "lease"}
_IGNORED_OPTIONS = ("membership_timeout", "leader_timeout")
_URL_OPTIONS = (*_OPTIONS, *_ALIASES, *_IGNORED_OPTIONS)


def parse(text: str) -> tuple[list[str], dict[str, Any]]:
    """Returns the endpoints and the settings of a URL."""
    try:
        url = urlsplit(text)
    except ValueError:
        raise InvalidArgument("the URL is malformed: write rm://HOST:PORT") from None
    return arguments(url, parse_qs(url.query))


def _has_credentials(url: SplitResult) -> bool:
    """Also detects a password that contains `/`, `?` or `#`, which end the host part of a URL."""
    if "@" in url.netloc + url.fragment or (url.netloc and "@" in url.path):
        return True
    if "@" not in url.query:
        return False
    has_port = not url.netloc or url.netloc.rpartition(":")[2].isdigit()
    names = (name for name, _ in parse_qsl(url.query, keep_blank_values=True))
    return not has_port or any(name not in _URL_OPTIONS for name in names)


def arguments(url: SplitResult, options: dict[str, Any]) -> tuple[list[str], dict[str, Any]]:
    """Returns a client's endpoints and settings. `options` has a list of values for each option."""
    if _has_credentials(url):
        raise InvalidArgument(
            "the URL seems to contain a user name or password, which rm does not use: write "
            f"rm://HOST:PORT, with only the options {', '.join(_OPTIONS)}"
        )
    given = {option: values[-1] for option, values in options.items()}
    # Services pass keyword arguments that are meant for other drivers, so check only the URL.
    for option, value in parse_qsl(url.query, keep_blank_values=True):
        if option not in _URL_OPTIONS:
            raise InvalidArgument(f"unknown option '{option}': use {', '.join(_OPTIONS)}")
        if not value:
            raise InvalidArgument(f"the option '{option}' needs a value")
        if option in _ALIASES and _ALIASES[option] not in options:
            given[_ALIASES[option]] = _seconds(option, value)
    endpoints = [url.netloc] if url.netloc else []
    if url.path.strip("/"):
        if endpoints:
            raise InvalidArgument(
                "the URL has a host and a path: use rm://HOST:PORT or rm:///SOCKET"
            )
        endpoints.append(f"unix:{unquote(url.path)}")

    settings: dict[str, Any] = {"name": given["name"]} if "name" in given else {}
    for names, parse in ((_FLAG_OPTIONS, _flag), (_DURATION_OPTIONS, _seconds)):
        settings |= {name: parse(name, str(given[name])) for name in names if name in given}
    if tls := {name.removeprefix("tls_"): given[name] for name in _TLS_OPTIONS if name in given}:
        if "ca" not in tls:
            raise InvalidArgument("TLS needs the option 'tls_ca'")
        settings["tls"] = Tls(**tls)
    return [*endpoints, *options.get("endpoint", ())], settings


def _flag(option: str, value: str) -> bool:
    if value.lower() not in ("true", "false"):
        raise InvalidArgument(f"the option '{option}' must be true or false, not '{value}'")
    return value.lower() == "true"


def _seconds(option: str, value: str) -> float:
    with contextlib.suppress(ValueError):
        return float(value)
    raise InvalidArgument(f"the option '{option}' must be a number of seconds, not '{value}'")
