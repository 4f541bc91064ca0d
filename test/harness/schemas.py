# SPDX-License-Identifier: Apache-2.0
"""Checks the JSON output of ringpostctl against the schemas in docs/reference/schema."""
import json

import jsonschema

from harness import build

VERSION = 3


def validate(schema, value):
    """Checks a value against the schema with this name, and returns the value."""
    definition = json.loads((build.ROOT / f"docs/reference/schema/{schema}.schema.json").read_text())
    jsonschema.Draft202012Validator(definition).validate(value)
    return value


def ask(node, schema, *words):
    """Is node.ctl_json(), with a check of the result and of its header."""
    value = validate(schema, node.ctl_json(*words))
    assert (value["kind"], value["version"], value["node"]) == (f"ringpost.{schema}", VERSION, node.hex_id)
    return value
