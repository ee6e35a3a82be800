"""Creates parties with addresses and a tree of categories, searches them, and violates an exclusion constraint."""

from trytond.model.exceptions import SQLConstraintError
from trytond.pool import Pool
from trytond.transaction import Transaction

pool = Pool("postgres")
pool.init()
with Transaction().start("postgres", 1):
    Party, Category = pool.get("party.party"), pool.get("party.category")
    (customers,) = Category.create([{"name": "Customers", "childs": [("create", [{"name": "Retail"}])]}])
    retail = [("add", [customers.childs[0].id])]
    Party.create(
        [{"name": "Alice", "categories": retail, "addresses": [("create", [{"city": "Vienna"}])]}, {"name": "Bob"}]
    )
with Transaction().start("postgres", 1):
    for domain in [
        ("addresses.city", "ilike", "vie%"),
        ("categories", "child_of", [customers.id], "parent"),
        ("rec_name", "ilike", "%lic%"),
    ]:
        assert [party.name for party in Party.search([domain])] == ["Alice"], domain
    Party.delete(Party.search([("name", "=", "Bob")]))
    assert Party.search_count([]) == 1
try:
    with Transaction().start("postgres", 1):
        Category.create([{"name": "Customers"}])
except SQLConstraintError:
    pass
else:
    raise SystemExit("a second category of the same name was accepted")
