# SPDX-License-Identifier: Apache-2.0
"""The only model of the shop."""
from django.db import models

class Order(models.Model):
    dishes = models.TextField()
