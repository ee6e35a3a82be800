import os

c.JupyterHub.db_url = os.environ["URL_PSYCOPG2"]  # noqa: F821
