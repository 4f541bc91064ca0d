# SPDX-License-Identifier: Apache-2.0
"""Checks that the files in docs/reference/schema are valid JSON schemas. A malformed rule might accept any output."""
import json

import jsonschema

from lint import tree


def test_schemas_are_valid():
    paths = tree.files("*.schema.json", under=["docs/reference/schema"])
    assert paths
    for path in paths:
        jsonschema.Draft202012Validator.check_schema(json.loads(path.read_text()))
