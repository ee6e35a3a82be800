"""Plain demands a router, although this project has no pages."""

from plain.urls import Router


class AppRouter(Router):
    namespace = ""
    urls = ()
