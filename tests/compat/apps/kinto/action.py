"""An account makes a bucket, a collection and records, and asks for some of them."""

import os
import time

import requests

BASE = f"http://127.0.0.1:{os.environ['PORT']}/v1"


def ask(method, path, **options):
    answer = requests.request(method, BASE + path, timeout=60, **options)
    answer.raise_for_status()
    return answer.json()


for _ in range(300):
    try:
        ask("GET", "/")
        break
    except requests.ConnectionError:
        time.sleep(0.2)
ask("PUT", "/accounts/alice", json={"data": {"password": "password"}})
alice = {"auth": ("alice", "password")}
ask("PUT", "/buckets/b", **alice)
ask("PUT", "/buckets/b/collections/c", **alice)
records = "/buckets/b/collections/c/records"
for n in range(5):
    ask("POST", records, json={"data": {"n": n, "tags": ["a", str(n)]}}, **alice)


def numbers(query):
    return [record["n"] for record in ask("GET", f"{records}?{query}", **alice)["data"]]


assert numbers("min_n=2&_sort=-n") == [4, 3, 2]
assert numbers("_sort=n&_limit=2") == [0, 1]
assert numbers("in_n=1,3&_sort=n") == [1, 3]
assert numbers('contains_tags=["4"]') == [4]
ask("DELETE", f"{records}?max_n=1", **alice)
assert numbers("_sort=n") == [2, 3, 4]
