-- SET CONSTRAINTS resolves an unqualified name through the search path, and checks every constraint that it finds.
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA north;
CREATE SCHEMA south;
CREATE TABLE north.t (a int CONSTRAINT once UNIQUE DEFERRABLE);
CREATE TABLE south.t (a int CONSTRAINT once UNIQUE DEFERRABLE, b int CONSTRAINT positive CHECK (b > 0));
BEGIN;
SET CONSTRAINTS once DEFERRED;
ROLLBACK;
SET search_path = north, south;
BEGIN;
SET CONSTRAINTS once DEFERRED;
INSERT INTO north.t VALUES (1), (1);
INSERT INTO south.t VALUES (1), (1);
ROLLBACK;
BEGIN;
SET CONSTRAINTS south.once DEFERRED;
INSERT INTO south.t VALUES (1), (1);
SET CONSTRAINTS once, positive IMMEDIATE;
SET CONSTRAINTS south.once IMMEDIATE;
ROLLBACK;
BEGIN;
SET CONSTRAINTS positive DEFERRED;
ROLLBACK;
BEGIN;
SET CONSTRAINTS west.once DEFERRED;
ROLLBACK;
-- One of two constraints with the same name is not deferrable.
CREATE TABLE north.u (a int CONSTRAINT once CHECK (a > 0));
BEGIN;
SET CONSTRAINTS once DEFERRED;
ROLLBACK;
