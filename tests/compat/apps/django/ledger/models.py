"""A model whose key and virtual column need PostgreSQL 18."""

from django.db import models
from django.db.models.functions import UUID7


class Sale(models.Model):
    id = models.UUIDField(primary_key=True, db_default=UUID7())
    product = models.TextField()
    price = models.IntegerField()
    quantity = models.IntegerField()
    total = models.GeneratedField(
        expression=models.F("price") * models.F("quantity"), output_field=models.IntegerField(), db_persist=False
    )

    class Meta:
        constraints = (models.CheckConstraint(condition=models.Q(total__lt=1000), name="small_total"),)
