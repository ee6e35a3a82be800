"""Python's gRPC client, in pinned versions."""

from tests.harness.arrow_clients import restart_in_environment

PACKAGES = ["grpcio==1.86.1", "grpcio-reflection==1.86.1", "grpcio-tools==1.86.1", "psycopg[binary]==3.3.11"]


def restart_with_grpc() -> None:
    """Runs this program again with the cached Python that has PACKAGES, unless it is that Python."""
    restart_in_environment("grpc", PACKAGES)
