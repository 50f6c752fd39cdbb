"""The example uses SQLite, or PostgreSQL if BILLING_DATABASE names a database."""

import os
from pathlib import Path

BASE_DIR = Path(__file__).resolve().parent

INSTALLED_APPS = ["billing", "fencepost.django"]
MIDDLEWARE = ["billing.views.require_token"]
ROOT_URLCONF = "billing.urls"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TIME_ZONE = "UTC"
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler", "level": "ERROR"}},
    "loggers": {"django": {"handlers": ["stderr"]}},  # without DEBUG, Django only mails its errors
}

API_TOKEN = os.environ.get("BILLING_API_TOKEN")
PROVIDER_URL = os.environ.get("BILLING_PROVIDER_URL", "http://127.0.0.1:8001")

if database := os.environ.get("BILLING_DATABASE"):
    # The driver reads PGHOST, PGUSER and PGPASSWORD.
    DATABASES = {
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": database,
            # Give up on a silent server after 10 s, so that `payments.record` has time to reconnect.
            "OPTIONS": {"connect_timeout": 10, "tcp_user_timeout": 10_000},
        }
    }
else:
    DATABASES = {
        "default": {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": BASE_DIR / "billing.sqlite3",
            # SQLite ignores select_for_update(), so each transaction locks the database instead.
            "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 20},
        }
    }
