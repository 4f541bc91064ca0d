# SPDX-License-Identifier: Apache-2.0
"""Completes the arguments of connect() and of an App from the environment."""
import os
from collections.abc import Iterable
from typing import Any

from ._dialer import DEFAULT_SERVER

_TLS = {"ca": "RINGPOST_CACERT", "cert": "RINGPOST_CERT", "key": "RINGPOST_KEY"}
_PASSWORD = {"user": "RINGPOST_USER", "password": "RINGPOST_PASSWORD"}
_TOKEN = {"token": "RINGPOST_TOKEN"}


def with_environment(arguments: dict[str, Any], is_app: bool) -> dict[str, Any]:
    """Returns the arguments for a Dialer. The environment fills those that are None, unless it contradicts the others.

    The environment often has root's login. So connect() sends that login only to the servers of the same environment.
    """
    settings = dict(arguments)
    takes_servers = settings["servers"] is None and bool(os.environ.get("RINGPOST_SERVERS"))
    if settings["servers"] is None:
        settings["servers"] = os.environ.get("RINGPOST_SERVERS") or DEFAULT_SERVER
    elif isinstance(settings["servers"], Iterable) and not isinstance(settings["servers"], str):
        settings["servers"] = list(settings["servers"])
    variables = dict(_TLS) if settings["tls"] is None else {}
    if is_app or takes_servers:
        variables |= _login_variables(settings)
    for name, variable in variables.items():
        if settings[name] is None:
            settings[name] = os.environ.get(variable) or None
    return settings


def _login_variables(settings: dict[str, Any]) -> dict[str, str]:
    """Returns the variables that may complete the login. An argument wins over a URL, and a URL over a variable."""
    if settings["token"] is not None:
        return {}
    if settings["user"] is not None:
        return _PASSWORD
    if "@" in str(settings["servers"]):
        return {}
    return _PASSWORD | _TOKEN
