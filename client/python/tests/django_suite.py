"""Runs Django's tests for its Redis backend on the given backend."""

import importlib
import sys
import tempfile

import django
from django.conf import settings
from django.core.cache import caches
from django.test.runner import DiscoverRunner
from django.utils.module_loading import import_string
from support import Node


class ListedAsStock(dict):
    """The suite finds its settings by the stock backend's name. The copies that it runs on have the real name."""

    def __getitem__(self, name):
        return "django.core.cache.backends.redis.RedisCache" if name == "BACKEND" else super().__getitem__(name)


class Runner(DiscoverRunner):
    def suite_result(self, suite, result, **_):
        return not result.wasSuccessful() or result.testsRun - len(result.skipped) < 50


with tempfile.TemporaryDirectory() as folder, Node(folder) as node:
    settings.configure(
        CACHES={"default": ListedAsStock(BACKEND=sys.argv[1], LOCATION=node.url)},
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3"}},
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
        INSTALLED_APPS=["cache"],
        SECRET_KEY="test",
        USE_TZ=False,
    )
    django.setup()
    suite = importlib.import_module("cache.tests")
    suite.RedisCacheTests.test_backend = lambda self: self.assertIs(type(caches["default"]), import_string(sys.argv[1]))
    sys.exit(Runner().run_tests(["cache.tests.RedisCacheTests"]))
