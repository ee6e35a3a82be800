"""A workflow of one step runs, and is listed."""

import os

from dbos import DBOS

DBOS(config={"name": "application", "system_database_url": os.environ["URL"], "run_admin_server": False})


@DBOS.step()
def step():
    return 1


@DBOS.workflow()
def workflow():
    return step()


DBOS.launch()
assert workflow() == 1
(found,) = DBOS.list_workflows()
assert found.status == "SUCCESS" and len(DBOS.list_workflow_steps(found.workflow_id)) == 1
DBOS.destroy()
