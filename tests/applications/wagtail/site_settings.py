"""The settings of `wagtail start`, plus PostgreSQL and a cache as its package documents it.

Without CACHE_APP there is no cache, as while the site is created.
"""

import os

from project.settings import base

globals().update({name: value for name, value in vars(base).items() if name.isupper()})

SECRET_KEY = "only-for-this-test"
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = [*base.INSTALLED_APPS, "django.contrib.postgres", "articles"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": os.environ["DATABASE_PORT"],
        "NAME": "postgres",
        "USER": "postgres",
        "CONN_MAX_AGE": None,
        "OPTIONS": {"sslmode": "disable", "gssencmode": "disable"},
    }
}
STORAGES = base.STORAGES | {"staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}}
# A slow hash would take the CPU from the requests that are timed.
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
EMAIL_BACKEND = "django.core.mail.backends.dummy.EmailBackend"
WAGTAIL_ENABLE_UPDATE_CHECK = False
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"errors": {"class": "logging.StreamHandler", "level": "ERROR"}},
    "root": {"handlers": ["errors"]},
}

if cache_app := os.environ.get("CACHE_APP"):
    INSTALLED_APPS.append(cache_app)
    backend = os.environ["CACHE_BACKEND"]
    server = f"redis://127.0.0.1:{os.environ['CACHE_PORT']}"
    ttl = int(os.environ["CACHE_TTL"])
    # wagtail-cache purges with FLUSHDB, so sessions need a database of their own.
    CACHES = {
        "default": {"BACKEND": backend, "LOCATION": f"{server}/0", "TIMEOUT": ttl},
        "sessions": {"BACKEND": backend, "LOCATION": f"{server}/1"},
    }
    SESSION_ENGINE = "django.contrib.sessions.backends.cache"
    SESSION_CACHE_ALIAS = "sessions"
    if cache_app == "cachalot":
        CACHALOT_TIMEOUT = ttl
    else:
        MIDDLEWARE = [
            "wagtailcache.cache.UpdateCacheMiddleware",
            *base.MIDDLEWARE,
            "wagtailcache.cache.FetchFromCacheMiddleware",
        ]
