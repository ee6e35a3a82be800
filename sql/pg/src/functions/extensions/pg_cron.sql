CREATE SCHEMA cron;

CREATE SEQUENCE cron.jobid_seq;
CREATE TABLE cron.job (
    jobid bigint DEFAULT pg_catalog.nextval('cron.jobid_seq') PRIMARY KEY,
    schedule text NOT NULL,
    command text NOT NULL,
    nodename text DEFAULT 'localhost' NOT NULL,
    nodeport integer DEFAULT coalesce(pg_catalog.inet_server_port(), 5432) NOT NULL,
    database text DEFAULT pg_catalog.current_database() NOT NULL,
    username text DEFAULT current_user NOT NULL,
    active boolean DEFAULT true NOT NULL,
    jobname text,
    CONSTRAINT jobname_username_uniq UNIQUE (jobname, username)
);
CREATE SEQUENCE cron.runid_seq;
CREATE TABLE cron.job_run_details (
    jobid bigint,
    runid bigint DEFAULT pg_catalog.nextval('cron.runid_seq') PRIMARY KEY,
    job_pid integer,
    database text,
    username text,
    command text,
    status text,
    return_message text,
    start_time timestamptz,
    end_time timestamptz
);
CREATE TABLE cron.job_state (
    jobid bigint PRIMARY KEY,
    schedule text NOT NULL,
    fired_at bigint NOT NULL,
    runid bigint,
    alive_at bigint NOT NULL
);
ALTER TABLE cron.job ENABLE ROW LEVEL SECURITY;
ALTER TABLE cron.job_run_details ENABLE ROW LEVEL SECURITY;
ALTER TABLE cron.job_state ENABLE ROW LEVEL SECURITY;
CREATE POLICY cron_job_policy ON cron.job USING (username OPERATOR(pg_catalog.=) current_user);
CREATE POLICY cron_job_run_details_policy ON cron.job_run_details USING (username OPERATOR(pg_catalog.=) current_user);
GRANT SELECT ON cron.job, cron.job_run_details, cron.jobid_seq, cron.runid_seq TO PUBLIC;
GRANT DELETE ON cron.job_run_details TO PUBLIC;

CREATE FUNCTION cron.invoker() RETURNS name LANGUAGE c AS '$libdir/pg_cron', 'cron_invoker';
CREATE FUNCTION cron.check_schedule(text) RETURNS boolean LANGUAGE c STRICT AS '$libdir/pg_cron', 'cron_check_schedule';

CREATE FUNCTION cron.check_login(role_name text, database_name text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role_name) THEN
        RAISE internal_error USING MESSAGE = format('role "%s" does not exist', role_name);
    ELSIF NOT (SELECT rolcanlogin FROM pg_roles WHERE rolname = role_name) THEN
        RAISE internal_error USING MESSAGE = format('role "%s" can not log in', role_name);
    ELSIF NOT has_database_privilege(role_name::name, database_name, 'CONNECT') THEN
        RAISE internal_error USING MESSAGE = format('User %s does not have CONNECT privilege on %s', role_name, database_name);
    END IF;
END $$;

CREATE FUNCTION cron.store_job(new_name text, new_schedule text, new_command text, new_database text, new_user text, is_active boolean)
RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    id bigint;
BEGIN
    IF new_schedule IS NULL OR new_command IS NULL THEN
        RAISE internal_error USING MESSAGE = 'schedule and command can not be NULL';
    END IF;
    PERFORM cron.check_schedule(new_schedule), cron.check_login(new_user, new_database);
    INSERT INTO cron.job (jobname, schedule, command, database, username, active)
    VALUES (new_name, new_schedule, new_command, new_database, new_user, is_active)
    ON CONFLICT (jobname, username) DO UPDATE SET schedule = new_schedule, command = new_command, database = new_database
    RETURNING jobid INTO id;
    RETURN id;
END $$;

CREATE FUNCTION cron.schedule(schedule text, command text) RETURNS bigint
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN cron.store_job(NULL, schedule, command, current_database(), cron.invoker(), true);
END $$;

CREATE FUNCTION cron.schedule(job_name text, schedule text, command text) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF job_name IS NULL THEN
        RAISE internal_error USING MESSAGE = 'job_name can not be NULL';
    END IF;
    RETURN cron.store_job(job_name, schedule, command, current_database(), cron.invoker(), true);
END $$;

CREATE FUNCTION cron.schedule_in_database(
    job_name text, schedule text, command text, database text, username text DEFAULT NULL, active boolean DEFAULT true
) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller text := cron.invoker();
BEGIN
    IF job_name IS NULL THEN
        RAISE internal_error USING MESSAGE = 'job_name can not be NULL';
    ELSIF username IS NOT NULL AND NOT EXISTS (SELECT FROM pg_roles WHERE rolname = caller AND rolsuper) THEN
        RAISE internal_error USING MESSAGE = 'must be superuser to create a job for another role';
    END IF;
    RETURN cron.store_job(job_name, schedule, command, coalesce(database, current_database()), coalesce(username, caller),
                          coalesce(active, true));
END $$;

CREATE FUNCTION cron.alter_job(
    job_id bigint, schedule text DEFAULT NULL, command text DEFAULT NULL, database text DEFAULT NULL,
    username text DEFAULT NULL, active boolean DEFAULT NULL
) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller text := cron.invoker();
    is_superuser boolean := EXISTS (SELECT FROM pg_roles WHERE rolname = caller AND rolsuper);
    job_user text;
    job_database text;
BEGIN
    IF num_nonnulls(schedule, command, database, username, active) = 0 THEN
        RAISE internal_error USING MESSAGE = 'no updates specified';
    ELSIF username IS NOT NULL AND NOT is_superuser THEN
        RAISE internal_error USING MESSAGE = 'must be superuser to alter username';
    END IF;
    PERFORM cron.check_schedule(schedule);
    UPDATE cron.job j
    SET schedule = coalesce($2, j.schedule), command = coalesce($3, j.command), database = coalesce($4, j.database),
        username = coalesce($5, j.username), active = coalesce($6, j.active)
    WHERE j.jobid = job_id AND (j.username = caller OR is_superuser)
    RETURNING j.username, j.database INTO job_user, job_database;
    IF NOT FOUND THEN
        RAISE internal_error USING MESSAGE = format('Job %s does not exist or you don''t own it', job_id);
    ELSIF username IS NOT NULL OR database IS NOT NULL THEN
        PERFORM cron.check_login(job_user, job_database);
    END IF;
END $$;

CREATE FUNCTION cron.unschedule(job_id bigint) RETURNS boolean
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller name := cron.invoker();
    job_user text;
BEGIN
    SELECT username INTO job_user FROM cron.job WHERE jobid = job_id FOR UPDATE;
    IF NOT FOUND THEN
        RAISE internal_error USING MESSAGE = format('could not find valid entry for job %s', job_id);
    ELSIF job_user <> caller AND NOT has_table_privilege(caller, 'cron.job', 'DELETE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table job';
    END IF;
    DELETE FROM cron.job WHERE jobid = job_id;
    RETURN true;
END $$;

CREATE FUNCTION cron.unschedule(job_name text) RETURNS boolean
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    caller text := cron.invoker();
BEGIN
    DELETE FROM cron.job WHERE jobname = job_name AND username = caller;
    IF NOT FOUND THEN
        RAISE internal_error USING MESSAGE = format('could not find valid entry for job %L', job_name);
    END IF;
    RETURN true;
END $$;

REVOKE ALL ON FUNCTION cron.schedule_in_database, cron.alter_job FROM PUBLIC;
