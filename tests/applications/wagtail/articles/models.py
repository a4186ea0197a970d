"""The site's only page type."""

from django.db import models
from wagtail.models import Page


class Article(Page):
    body = models.TextField()

    content_panels = (*Page.content_panels, "body")
