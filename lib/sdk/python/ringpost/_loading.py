# SPDX-License-Identifier: Apache-2.0
"""Imports the app of `ringpost worker`, in the same way for the worker and for its child processes."""
import importlib
import logging
import os
import sys

from ._app import App
from ._log import log_native_crashes


class NoApp(Exception):
    """Reports that MODULE:APP names no app."""


def load_app(target: str) -> App:
    """Returns the app MODULE:APP, and sets up the process's log. Raises NoApp, or the exception of the module."""
    module_name, _, name = target.partition(":")
    if not all(part.isidentifier() for part in (*module_name.split("."), name)):
        raise NoApp(f"{target!r} does not name an app; write MODULE:APP, such as tasks:app for `app` in tasks.py")
    log_native_crashes()
    sys.path.insert(0, os.getcwd())
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        # A failed import within the module needs its traceback.
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise
        raise NoApp(f"there is no module {module_name} in {os.getcwd()} or on Python's path") from None
    app = getattr(module, name, None)
    if not isinstance(app, App):
        raise NoApp(f"the module {module_name} has no ringpost.App with the name {name}")
    # This call has no effect if the application has configured logging.
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    return app
