# SPDX-License-Identifier: Apache-2.0
"""Checks that every option has an effect: code outside lib/node/conf reads it, or only its default is accepted."""
import re

from lint import tree

# Options that other code reads through a function of lib/node/conf.
THROUGH = {"initial_advertise_peer_urls": "rp_conf_peers",
           "cpus": "rp_conf_resolve", "memory_mib": "rp_conf_resolve", "control_cpu": "rp_conf_resolve",
           "hugepages": "rp_conf_resolve", "idle": "rp_conf_resolve", "transport": "rp_conf_resolve",
           "listen_peer_urls": "rp_conf_peer_listener",
           **dict.fromkeys(("local_prefix_except", "local_only_prefix", "local_only_prefix_except", "readonly_prefix"),
                           "rp_conf_prefix_policy"),
           "clickhouse_url_file": "clickhouse_url", "url_file": "postgres.url",
           "log_level": "rp_conf_levels_use", "log_levels": "rp_conf_levels_use"}

# Search only the folders that use the configuration, because other structs have fields of the same names.
HOLDERS = ("startup", "embed", "control", "raft", "admin", "ringpostd", "module.c", "module_listen.c", "module_settings.c",
           "driver.c", "prefixes.c", "prometheus.c")


def test_options():
    text = "\n".join(tree.without_comments(p.read_text()) for p in tree.files("*.c", "*.h", under=["lib", "app"])
                     if set(p.relative_to(tree.ROOT).parts) & set(HOLDERS))
    faults, checked = [], 0
    for line in (tree.LIB / "node/conf" / "options.def").read_text().splitlines():
        m = re.match(r"RP_(?:CONF_)?(TOP|OPTION|ITEM)\(([^)]*?)\"", line)
        if not m or line.startswith("RP_LIST"):
            continue
        words = [w.strip() for w in m.group(2).split(",")]
        name = words[0] if m.group(1) == "TOP" else words[1]
        where = "" if m.group(1) == "TOP" else words[0] + "."
        owner = "" if m.group(1) != "OPTION" else r"\b%s" % words[0]
        read = bool(re.search(owner + r"(?:\.|->)%s\b(?!\s*\()" % name, text))
        read = read or name in THROUGH and THROUGH[name] in text
        checked += 1
        if not read:
            faults.append(f"lib/node/conf/options.def: nothing reads {where}{name}")
    assert not faults, "\n".join(faults)
    assert checked
