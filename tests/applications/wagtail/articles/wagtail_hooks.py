"""Clears the page cache after a publication, as the documentation of wagtail-cache recommends."""

from django.apps import apps
from wagtail import hooks

if apps.is_installed("wagtailcache"):
    from wagtailcache.cache import clear_cache

    @hooks.register("after_edit_page")
    def clear_page_cache(request: object, page: object) -> None:
        clear_cache()
