# SPDX-License-Identifier: Apache-2.0
"""Sets Django up in the worker, as wsgi.py does in a web server.

Django must be set up before a module imports models. Import each module that has functions here.
"""
import django

django.setup()
from shop.tasks import app
