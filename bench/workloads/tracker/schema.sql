-- An issue tracker for many tenants: uuid and composite keys, soft deletes, partitions.
-- `psql -v n=200000 -f schema.sql`: n/2 tickets, n comments, n events, n/20 accounts, n/200 projects.
CREATE FUNCTION uid(kind text, number bigint) RETURNS uuid LANGUAGE sql IMMUTABLE AS $$ SELECT md5(kind || number::text)::uuid $$;
CREATE TABLE account (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), login varchar(60) NOT NULL UNIQUE, full_name text NOT NULL, active bool NOT NULL DEFAULT true,
                      seen_at timestamp, version int NOT NULL DEFAULT 0);
CREATE TABLE project (id serial PRIMARY KEY, slug text NOT NULL UNIQUE, settings jsonb NOT NULL, open_tickets int NOT NULL DEFAULT 0);
CREATE TABLE member (project_id int NOT NULL, account_id uuid NOT NULL, role text NOT NULL CHECK (role IN ('owner', 'writer', 'reader')), PRIMARY KEY (project_id, account_id));
CREATE TABLE ticket (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), project_id int NOT NULL, number int NOT NULL, author_id uuid NOT NULL, assignee_id uuid, status text NOT NULL DEFAULT 'open',
                     priority smallint NOT NULL DEFAULT 0, title text NOT NULL, body text, hours numeric(6,2), created_at timestamptz NOT NULL DEFAULT now(), deleted_at timestamptz,
                     UNIQUE (project_id, number));
CREATE TABLE comment (id bigserial PRIMARY KEY, ticket_id uuid NOT NULL, author_id uuid NOT NULL, body text NOT NULL, created_at timestamptz NOT NULL DEFAULT now());
CREATE TABLE label (id int PRIMARY KEY, name text NOT NULL);
CREATE TABLE ticket_label (ticket_id uuid NOT NULL, label_id int NOT NULL, PRIMARY KEY (ticket_id, label_id));
CREATE TABLE token (hash bytea PRIMARY KEY, account_id uuid NOT NULL, expires_at timestamptz NOT NULL);
CREATE TABLE event (id bigserial, project_id int NOT NULL, at timestamptz NOT NULL, kind text NOT NULL, data jsonb, PRIMARY KEY (id, at)) PARTITION BY RANGE (at);
CREATE TABLE event_1 PARTITION OF event FOR VALUES FROM (MINVALUE) TO ('2026-04-01Z');
CREATE TABLE event_2 PARTITION OF event FOR VALUES FROM ('2026-04-01Z') TO ('2026-07-01Z');
CREATE TABLE event_3 PARTITION OF event FOR VALUES FROM ('2026-07-01Z') TO ('2026-10-01Z');
CREATE TABLE event_4 PARTITION OF event FOR VALUES FROM ('2026-10-01Z') TO (MAXVALUE);

INSERT INTO account SELECT uid('a', g), 'user' || g, initcap(md5(g::text)), g % 20 <> 0 FROM generate_series(1, :n / 20) g;
INSERT INTO project (slug, settings) SELECT 'project-' || g, jsonb_build_object('public', g % 3 = 0, 'plan', 'p' || g % 4) FROM generate_series(1, :n / 200) g;
INSERT INTO member SELECT 1 + (g + 7 * k) % (:n / 200), uid('a', g), (ARRAY['owner', 'writer', 'reader'])[1 + k] FROM generate_series(1, :n / 20) g, generate_series(0, 2) k;
INSERT INTO ticket SELECT uid('t', g), 1 + g % (:n / 200), 1 + (g - 1) / (:n / 200), uid('a', 1 + g::bigint * 31 % (:n / 20)), CASE WHEN g % 7 > 0 THEN uid('a', 1 + g::bigint * 7919 % (:n / 20)) END,
       (ARRAY['open', 'closed', 'closed', 'blocked', 'closed', 'open', 'closed'])[1 + g / 11 % 7], g / 3 % 5, 'ticket ' || md5(g::text), repeat(md5(g::text), 6), g % 400 / 8.0,
       timestamptz '2026-01-01Z' + g * interval '1 min', CASE WHEN g % 53 = 0 THEN timestamptz '2026-12-01Z' END FROM generate_series(1, :n / 2) g;
INSERT INTO comment (ticket_id, author_id, body, created_at) SELECT uid('t', 1 + g::bigint * 104729 % (:n / 4)), uid('a', 1 + g % (:n / 20)), repeat(md5(g::text), 3), timestamptz '2026-01-01Z' + g * interval '30 s' FROM generate_series(1, :n) g;
INSERT INTO label SELECT g, 'label ' || g FROM generate_series(1, 200) g;
INSERT INTO ticket_label SELECT uid('t', g), 1 + (g + 17 * k) % 200 FROM generate_series(1, :n / 2) g, generate_series(0, 1) k;
INSERT INTO token SELECT sha256(g::text::bytea), uid('a', g), '2100-01-01Z' FROM generate_series(1, :n / 20) g;
INSERT INTO event (project_id, at, kind, data) SELECT 1 + g % (:n / 200), timestamptz '2026-01-01Z' + g::float8 / :n * interval '360 days', 'kind' || g % 9, jsonb_build_object('n', g) FROM generate_series(1, :n) g;

CREATE INDEX ON account (login text_pattern_ops);
CREATE INDEX ON member (account_id);
CREATE INDEX ON ticket (project_id, status, priority DESC, created_at) WHERE deleted_at IS NULL;
CREATE INDEX ON ticket (assignee_id);
CREATE INDEX ON ticket (author_id);
CREATE INDEX ON ticket (created_at);
CREATE INDEX ON comment (ticket_id, created_at);
CREATE INDEX ON ticket_label (label_id);
CREATE INDEX ON event (project_id, at);
ALTER TABLE member ADD FOREIGN KEY (project_id) REFERENCES project, ADD FOREIGN KEY (account_id) REFERENCES account;
ALTER TABLE ticket ADD FOREIGN KEY (project_id) REFERENCES project, ADD FOREIGN KEY (author_id) REFERENCES account, ADD FOREIGN KEY (assignee_id) REFERENCES account ON DELETE SET NULL;
ALTER TABLE comment ADD FOREIGN KEY (ticket_id) REFERENCES ticket ON DELETE CASCADE, ADD FOREIGN KEY (author_id) REFERENCES account;
ALTER TABLE ticket_label ADD FOREIGN KEY (ticket_id) REFERENCES ticket ON DELETE CASCADE, ADD FOREIGN KEY (label_id) REFERENCES label;

CREATE FUNCTION may_write(who uuid, project int) RETURNS bool LANGUAGE sql STABLE AS
$$ SELECT EXISTS (SELECT FROM member WHERE project_id = project AND account_id = who AND role <> 'reader') $$;
CREATE FUNCTION tickets_of(who uuid) RETURNS SETOF ticket LANGUAGE sql STABLE AS $$ SELECT * FROM ticket WHERE assignee_id = who AND deleted_at IS NULL $$;
CREATE FUNCTION status_changed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE project SET open_tickets = open_tickets + (NEW.status = 'open')::int - (OLD.status = 'open')::int WHERE id = NEW.project_id;
  INSERT INTO event (project_id, at, kind, data) VALUES (NEW.project_id, now(), 'status', jsonb_build_object('ticket', NEW.id, 'to', NEW.status));
  RETURN NULL;
END $$;
CREATE TRIGGER status_changed AFTER UPDATE OF status ON ticket FOR EACH ROW WHEN (OLD.status <> NEW.status) EXECUTE FUNCTION status_changed();
ANALYZE;
