-- What only the Raft log of the golden data directory holds, so that a node has to apply it.
ALTER TABLE person SPLIT AT VALUES (2)

UPDATE person SET mood = CASE mood WHEN 'glad' THEN 'sad'::mood ELSE 'glad' END

INSERT INTO event VALUES (4)
