"""An issuer of tokens and a directory for tests, made of the standard library and the program openssl."""

import base64
import http.server
import json
import socketserver
import ssl
import subprocess
import threading
import time

DISCOVERY = "/.well-known/openid-configuration"
AUDIENCE = "flaredb"


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*arguments, data=b""):
    return subprocess.run(["openssl", *map(str, arguments)], input=data, capture_output=True, check=True).stdout


class Key:
    """An RSA key in the file `path`, whose name is its key id."""

    def __init__(self, path):
        self.path = path
        openssl("genrsa", "-out", path, 2048)
        modulus = bytes.fromhex(openssl("rsa", "-in", path, "-noout", "-modulus").decode().partition("=")[2])
        self.public = {"kty": "RSA", "kid": path.name, "n": base64url(modulus), "e": "AQAB"}

    def sign(self, message):
        return openssl("dgst", "-sha256", "-sign", self.path, data=message.encode())


class Issuer(http.server.ThreadingHTTPServer):
    """Publishes `key` under each path. Requests below /silent get no answer."""

    def __init__(self, key):
        super().__init__(("127.0.0.1", 0), IssuerRequest)
        self.key = key
        self.origin = f"http://127.0.0.1:{self.server_port}"
        # The final slash is a part of the issuer's name.
        self.url = f"{self.origin}/own/"
        self.is_asked_in_vain = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def token(self, subject, key=None, header=None, **claims):
        """A valid token, but for the arguments."""
        header = {"alg": "RS256", "kid": self.key.public["kid"], **(header or {})}
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": subject, "exp": int(time.time()) + 600, **claims}
        message = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
        signature = b"" if header["alg"] == "none" else (key or self.key).sign(message)
        return f"{message}.{base64url(signature)}"


class IssuerRequest(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/silent"):
            self.server.is_asked_in_vain.set()
            self.rfile.read()
            return

        if self.path.endswith(DISCOVERY):
            document = {"issuer": self.server.url, "jwks_uri": f"{self.server.origin}/keys"}
        else:
            document = {"keys": [self.server.key.public]}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_):
        pass


class Directory(socketserver.ThreadingTCPServer):
    """An LDAP server that lets each bind succeed, as real ones do for an empty password."""

    daemon_threads = True

    def __init__(self, certs=None):
        """With `certs`, the folder of a node's certificate, it speaks LDAP over TLS."""
        super().__init__(("127.0.0.1", 0), BindRequest)
        if certs:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certs / "node.crt", certs / "node.key")
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class BindRequest(socketserver.BaseRequestHandler):
    def handle(self):
        # A short request begins with its tag and length, and the three bytes of its message id (RFC 4511, 4.1.1).
        message_id = self.request.recv(4096)[2:5]
        self.request.sendall(b"\x30\x0c" + message_id + bytes.fromhex("61 07 0a0100 0400 0400"))
        self.request.recv(4096)
