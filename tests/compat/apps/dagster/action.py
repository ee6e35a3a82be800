"""A job of one step runs, and its run and events are found."""

from dagster import DagsterInstance, job, op


@op
def step():
    return 1


@job
def steps():
    step()


with DagsterInstance.get() as instance:
    assert steps.execute_in_process(instance=instance).success
    (run,) = instance.get_runs()
    assert instance.get_runs_count() == 1 and len(instance.all_logs(run.run_id)) > 5
