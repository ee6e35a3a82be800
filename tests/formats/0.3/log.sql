-- Writes that only the Raft log of the golden data directory holds, so that a node has to apply them.
UPDATE person SET mood = CASE mood WHEN 'glad' THEN 'sad'::mood ELSE 'glad' END

INSERT INTO event VALUES (4)

-- The split comes last: a store syncs its state engine before a new region writes, and the recorded state is older.
ALTER TABLE person SPLIT AT VALUES (2)
