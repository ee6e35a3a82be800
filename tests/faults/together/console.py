"""A client of the web console's API."""

import http.client
import json
import ssl

from tests.faults.together.cluster import PASSWORD
from tests.faults.together.patience import Setback


class Console:
    """Logs in to a node when it is used, and again after a failure, which is a setback."""

    def __init__(self, cluster, n):
        self.cluster = cluster
        self.n = n
        self.login = None

    def request(self, method, path, headers, body=None):
        tls = ssl.create_default_context(cafile=self.cluster.certs / "ca.crt")
        connection = http.client.HTTPSConnection("127.0.0.1", self.cluster.http[self.n], timeout=20, context=tls)
        try:
            connection.request(method, f"/api/{path}", body, headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Setback(f"/api/{path}: {error!r}") from None
        finally:
            connection.close()

        if response.status != http.HTTPStatus.OK:
            self.login = None
            raise Setback(f"/api/{path}: {response.status} {text}")
        return response.headers, json.loads(text)

    def log_in(self):
        credentials = json.dumps({"user": "postgres", "password": PASSWORD, "database": "postgres"})
        anonymous = {"Content-Type": "application/json", "X-FlareDB-Token": "none"}
        headers, answer = self.request("POST", "login", anonymous, credentials)
        return {"Cookie": headers["Set-Cookie"].partition(";")[0], "X-FlareDB-Token": answer["token"]}

    def get(self, path):
        self.login = self.login or self.log_in()
        return self.request("GET", path, self.login)[1]
