"""An editor publishes pages, and they are listed, found and served."""

from django.contrib.auth import get_user_model
from django.test import Client
from home.models import HomePage
from wagtail.models import Page, Site

editor = get_user_model().objects.get(username="alice")
home = Site.objects.get(is_default_site=True).root_page
for n in range(3):
    page = home.add_child(instance=HomePage(title=f"Page {n}", slug=f"page-{n}", owner=editor))
    page.title = f"Paper {n}"
    page.save_revision(user=editor).publish()
assert [page.title for page in Page.objects.child_of(home).live().order_by("-path")] == [
    "Paper 2",
    "Paper 1",
    "Paper 0",
]
page.move(home.get_first_child(), pos="first-child")
assert [page.title for page in Page.objects.search("paper").get_queryset().order_by("title")] == [
    "Paper 0",
    "Paper 1",
    "Paper 2",
]
client = Client(headers={"host": "localhost"})
assert client.get("/page-1/").status_code == 200
client.force_login(editor)
for path in (
    "/admin/",
    f"/admin/pages/{home.id}/",
    f"/admin/pages/{home.id}/edit/",
    "/admin/reports/site-history/",
    "/admin/pages/search/?q=paper",
):
    assert client.get(path).status_code == 200, path
home.get_first_child().delete(user=editor)
assert Page.objects.child_of(home).count() == 1
