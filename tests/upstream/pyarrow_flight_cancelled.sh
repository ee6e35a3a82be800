#!/usr/bin/env bash
# pyarrow: a Flight server's status CANCELLED becomes a KeyboardInterrupt in the client.
#
# Behaviour: if the server ends a stream with that status, read_all() raises KeyboardInterrupt, although no signal was sent.
#            read_chunk() raises FlightCancelledError for the same stream, and read_all() raises other statuses as usual.
# Matters:   `except Exception` does not catch it. A query that its server cancels ends the client's whole program.
source "$(dirname "$0")/common.bash"
install_python pyarrow
seen=$(python3 - <<'PYTHON'
import pyarrow as pa
import pyarrow.flight as flight

BATCH = pa.record_batch({"n": [1]})
ERRORS = {"CANCELLED": flight.FlightCancelledError, "DEADLINE_EXCEEDED": flight.FlightTimedOutError}


class Server(flight.FlightServerBase):
    def do_get(self, context, ticket):
        def batches():
            yield BATCH
            raise ERRORS[ticket.ticket.decode()]("the query has ended")

        return flight.GeneratorStream(BATCH.schema, batches())


with Server("grpc://127.0.0.1:0") as server, flight.connect(f"grpc://127.0.0.1:{server.port}") as client:
    for status, method in [("CANCELLED", "read_all"), ("CANCELLED", "read_chunk"), ("DEADLINE_EXCEEDED", "read_all")]:
        reader = client.do_get(flight.Ticket(status))
        try:
            for _ in range(2):
                getattr(reader, method)()
        except BaseException as error:
            print(status, method, type(error).__name__)
PYTHON
)
expect "$seen" "CANCELLED read_all KeyboardInterrupt
CANCELLED read_chunk FlightCancelledError
DEADLINE_EXCEEDED read_all FlightTimedOutError"
