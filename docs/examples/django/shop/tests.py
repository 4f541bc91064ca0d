# SPDX-License-Identifier: Apache-2.0
"""in_process() runs each task at once, in the test's own thread and transaction, without a node or a worker."""
from django.test import TestCase
from ringpost.testing import in_process

from shop.tasks import app

class ReportTest(TestCase):
    @in_process(app)
    def test_an_order_gets_a_report(self):
        url = self.client.post("/orders", "two pizzas", content_type="text/plain").json()["url"]
        self.assertEqual(self.client.get(url).json(), {"report": ["TWO", "PIZZAS"]})
