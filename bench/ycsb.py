"""YCSB workloads A to F as pgbench scripts (Cooper et al., "Benchmarking Cloud Serving Systems with YCSB", 2010).

    ./dev bench ycsb [--seconds 2] [--rounds 7] [--clients 8] [--rows 100000] [--dir FOLDER]

Three nodes are compared with PostgreSQL with two synchronous standbys. Fails when a speed is below 0.8 of PostgreSQL's.
"""

from bench.oltp_runner import WARM_UP, run
from tests.harness import pgbench

# The lowest accepted speed, as a multiple of PostgreSQL's.
LIMIT_RATIO = 0.8

# pgbench's Zipfian exponent has to be above 1; YCSB uses 0.99. `:scale` is the number of rows.
POPULAR = "\\set key permute(random_zipfian(0, :scale - 1, 1.001), :scale, 7)\n"
# The rows that were loaded last stand for the latest ones.
LATEST = "\\set key :scale - random_zipfian(1, :scale, 1.001)\n"
FIELDS = [f"field{n}" for n in range(10)]
VALUE = "'" + "v" * 100 + "'"
READ = "SELECT * FROM usertable WHERE id = :key;\n"
UPDATE = f"UPDATE usertable SET field3 = {VALUE} WHERE id = :key;\n"
INSERT = f"\\set key :scale + random(0, 9000000000000000)\nINSERT INTO usertable VALUES (:key{f', {VALUE}' * len(FIELDS)});\n"
SCAN = "\\set count random(1, 100)\nSELECT * FROM usertable WHERE id >= :key ORDER BY id LIMIT :count;\n"
YCSB = {
    "A": {POPULAR + READ: 50, POPULAR + UPDATE: 50},
    "B": {POPULAR + READ: 95, POPULAR + UPDATE: 5},
    "C": {POPULAR + READ: 100},
    "D": {LATEST + READ: 95, INSERT: 5},
    "E": {POPULAR + SCAN: 95, INSERT: 5},
    "F": {POPULAR + READ: 50, POPULAR + READ + UPDATE: 50},
}


def ycsb(systems, table, options):
    for system in systems:
        with pgbench.connect(system) as session, session.transaction():
            session.execute(
                f"CREATE TABLE usertable (id bigint PRIMARY KEY, {', '.join(f'{field} text' for field in FIELDS)})"
            )
            with session.cursor().copy("COPY usertable FROM STDIN") as copy:
                for key in range(options.rows):
                    copy.write_row([key, *(f"{hash((key, n)):020}"[-20:] * 5 for n in range(len(FIELDS)))])
        pgbench.execute(system, "ANALYZE usertable")
        pgbench.run(system, YCSB["A"], "prepared", options.clients, WARM_UP, options.rows)
    for name, scripts in YCSB.items():

        def measure(system):
            return pgbench.run(system, scripts, "prepared", options.clients, options.seconds, options.rows)

        pgbench.compare(systems, table, f"YCSB {name}", LIMIT_RATIO, options.rounds, measure)


if __name__ == "__main__":
    run(ycsb, __doc__)
