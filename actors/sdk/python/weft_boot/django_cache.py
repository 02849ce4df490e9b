"""Rejects the limiters and sessions that keep their state in Django's default cache, which is memory."""

import sys
from collections.abc import Iterator
from typing import Any

_IN_MEMORY = "django.core.cache.backends.locmem.LocMemCache"
_OF_LIMITER = "so it never limits anyone: remove it, and use the route's `rateLimit`"
_OF_SESSIONS = 'so no login lasts: use the SESSION_ENGINE "django.contrib.sessions.backends.signed_cookies"'


def _views(view: Any) -> Iterator[Any]:
    yield view
    for subclass in view.__subclasses__():
        yield from _views(subclass)


def _users(settings: Any) -> Iterator[tuple[str, str, str]]:
    """Yields the name of each user of a cache, the alias of that cache, and what goes wrong."""
    if settings.SESSION_ENGINE == "django.contrib.sessions.backends.cache":
        yield "SESSION_ENGINE", settings.SESSION_CACHE_ALIAS, _OF_SESSIONS
    if "django_ratelimit" in sys.modules and getattr(settings, "RATELIMIT_ENABLE", True):
        yield "django_ratelimit", getattr(settings, "RATELIMIT_USE_CACHE", "default"), _OF_LIMITER

    if (views := sys.modules.get("rest_framework.views")) and (
        throttling := sys.modules.get("rest_framework.throttling")
    ):
        for throttle in (throttle for view in _views(views.APIView) for throttle in view.throttle_classes):
            if getattr(throttle, "cache", None) is throttling.default_cache:
                yield throttle.__name__, "default", _OF_LIMITER


def check() -> None:
    """Call it when the app's views are imported."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if settings is None or not settings.configured:
        return

    for user, alias, effect in _users(settings):
        if settings.CACHES.get(alias, {}).get("BACKEND") == _IN_MEMORY:
            raise RuntimeError(f"{user} uses Django's cache in memory, which starts empty in each request, {effect}")
