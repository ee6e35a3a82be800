"""Regions and cities, with a field of each kind that has its own SQL."""

from django.contrib.gis.db import models


class Region(models.Model):
    name = models.TextField()
    outline = models.MultiPolygonField()


class City(models.Model):
    name = models.TextField()
    centre = models.PointField()
    place = models.PointField(geography=True)
    summit = models.PointField(dim=3, null=True)
