"""Stores sales with keys from UUID7 and a virtual GeneratedField, and sums them up with AnyValue."""

import datetime

import django
from django.db import IntegrityError
from django.db.models import AnyValue, F, Sum
from django.db.models.functions import UUID7

django.setup()
Sale = django.apps.apps.get_model("ledger", "Sale")

sales = [
    Sale.objects.create(product=product, price=price, quantity=2)
    for product, price in (("tea", 3), ("jam", 5), ("tea", 3))
]
assert [(sale.id.version, sale.total) for sale in sales] == [(7, 6), (7, 10), (7, 6)]
earlier = Sale.objects.create(id=UUID7(datetime.timedelta(days=-1)), product="jam", price=5, quantity=1)
assert list(Sale.objects.order_by("id")) == [earlier, *sales]

assert Sale.objects.filter(total=6).update(quantity=F("quantity") + 1) == 2
totals = Sale.objects.values_list("product").annotate(each=AnyValue("price"), sum=Sum("total")).order_by("product")
assert list(totals) == [("jam", 5, 15), ("tea", 3, 18)]

earlier.quantity = 100
earlier.save()
assert earlier.total == 500
try:
    Sale.objects.update(quantity=200)
except IntegrityError as error:
    assert "small_total" in str(error)
else:
    raise AssertionError("the check of the virtual column let 1000 pass")
