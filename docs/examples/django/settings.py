# SPDX-License-Identifier: Apache-2.0
"""The settings of the project, which uses the PostgreSQL server that PGHOST, PGUSER and PGPASSWORD name."""
SECRET_KEY = "example"
ALLOWED_HOSTS = ["localhost"]
ROOT_URLCONF = "web"
INSTALLED_APPS = ["shop"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres",
                         "CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True}}
