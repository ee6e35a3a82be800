"""A flow with one task, and runs of a deployment that a worker would fetch."""

from prefect import flow, get_client, task
from prefect.client.schemas.actions import WorkPoolCreate


@task
def step():
    return 1


@flow
def steps():
    return step()


assert steps() == 1
with get_client(sync_client=True) as client:
    client.create_work_pool(WorkPoolCreate(name="pool", type="process"))
    flow_id = client.create_flow(steps)
    deployment = client.create_deployment(flow_id=flow_id, name="deployment", work_pool_name="pool")
    run = client.create_flow_run_from_deployment(deployment)
    fetched = client.request(
        "POST", "/work_pools/{name}/get_scheduled_flow_runs", path_params={"name": "pool"}, json={}
    )
    assert [found["flow_run"]["id"] for found in fetched.json()] == [str(run.id)]
