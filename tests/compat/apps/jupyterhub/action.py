"""A user gets a token, and the token finds the user."""

import os

from jupyterhub import orm, roles

db = orm.new_session_factory(os.environ["URL_PSYCOPG2"])()
db.add(orm.OAuthClient(identifier="jupyterhub", description="JupyterHub", secret="", redirect_uri=""))
for role in roles.get_default_roles():
    roles.create_role(db, role)
user = orm.User(name="alice")
db.add(user)
db.commit()
assert orm.APIToken.find(db, user.new_api_token()).user.name == "alice"
