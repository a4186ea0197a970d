"""Creates the pages and users that the argument lists in JSON. Prints the pages' ids."""

import json
import sys

import django
from django.apps import apps
from django.contrib.auth import get_user_model

django.setup()

content = json.loads(sys.argv[1])
for name in content["users"]:
    get_user_model().objects.create_superuser(name, password=content["password"])
home = apps.get_model("home.HomePage").objects.get()
article = apps.get_model("articles.Article")
ids = {}
for number, text in content["pages"].items():
    ids[number] = home.add_child(instance=article(title=f"Page {number}", slug=f"page-{number}", body=text)).id
print(json.dumps(ids))
