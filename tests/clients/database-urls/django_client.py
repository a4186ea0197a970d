"""Reads lines of a URL, a tab and a query. Prints a line for each: the query's value, or ERROR and the reason."""

import sys

import dj_database_url
import django
from django.conf import settings
from django.db.utils import ConnectionHandler


def ask(url: str, query: str) -> str:
    database = dj_database_url.parse(url)
    # The PostGIS backend connects as its base class does, but needs GDAL and the extension.
    database["ENGINE"] = database["ENGINE"].replace("contrib.gis.db.backends.postgis", "db.backends.postgresql")
    connection = ConnectionHandler({"default": database})["default"]
    try:
        with connection.cursor() as cursor:
            cursor.execute(query)
            row = cursor.fetchone()
            return str(row[0]) if row else "no row"
    finally:
        connection.close()


settings.configure()
django.setup()
for line in sys.stdin:
    try:
        print(ask(*line.rstrip("\n").split("\t")))
    except Exception as error:  # noqa: BLE001 - the parser and each driver have their own errors
        print("ERROR", *str(error).split())
