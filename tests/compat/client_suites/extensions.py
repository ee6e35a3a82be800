"""A plugin of pytest for SQLAlchemy's suite, which begins with extensions (citext, hstore) that no test for dialects
uses.
"""

import pytest


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart():
    # SQLAlchemy's own plugin must be the first to import this.
    from sqlalchemy.dialects.postgresql import provision

    provision._extensions.clear()
