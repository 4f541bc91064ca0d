#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Generate the installed headers of the embedding library, and the list of symbols that it exports.

    bundle.py header LIB OUTPUT DEPFILE HEADER...    join HEADERs and the project headers that they include
    bundle.py exports OUTPUT HEADER...               write a linker version script for the functions in HEADERs

An installed header must not include <base/...> or <grpc/...>, because those names collide with other libraries.
"""
import pathlib
import re
import sys

HEADER = """/* SPDX-License-Identifier: Apache-2.0 */
/* The build generates this file from the headers in Ringpost's lib folder. */
#pragma once

{includes}

#ifdef __cplusplus
/* The inline functions use C initializers, which C++ compilers accept as extensions. */
#pragma GCC system_header
extern "C" {{
#endif
{body}
#ifdef __cplusplus
}}
#endif
"""


def expand(lib, path, seen, includes):
    """Yield the lines of a header with project headers inlined. Add the other #include lines to `includes`."""
    if path in seen:
        return
    seen.add(path)
    for line in path.read_text().splitlines():
        included = re.match(r"#include <(.*)>", line)
        if included and included[1] == "sdk/c/client.h":
            includes.add("#include <ringpost/client.h>")  # libringpost installs this header.
        elif included and (lib / included[1]).is_file():
            yield from expand(lib, (lib / included[1]).resolve(), seen, includes)
        elif included:
            includes.add(line)
        elif line != "#pragma once" and "SPDX-License-Identifier" not in line:
            yield line


def header(lib, output, depfile, *headers):
    seen, includes = set(), set()
    body = "\n".join(line for h in headers
                     for line in expand(pathlib.Path(lib), pathlib.Path(h).resolve(), seen, includes))
    text = HEADER.format(includes="\n".join(sorted(includes)), body=body + "\n")
    pathlib.Path(output).write_text(re.sub(r"\n{3,}", "\n\n", text))
    sources = " ".join(sorted(str(path).replace(" ", "\\ ") for path in seen))
    pathlib.Path(depfile).write_text(f"{output}: {sources}\n")


def exports(output, *headers):
    text = re.sub(r"/\*.*?\*/", "", "".join(pathlib.Path(h).read_text() for h in headers), flags=re.S)
    names = set(re.findall(r"^(?!static|typedef)\w[^(;{}\n]*?\b(rp_\w+)\(", text, re.M))
    # DPDK's drivers must find the wrappers in lib/net/port/quiesce_intr.c. The script names no version, because only an
    # unversioned symbol can satisfy a reference to a version of librte_eal. jemalloc must find its options.
    symbols = "".join(f"\t{name};\n" for name in [*sorted(names), "rte_intr_*", "malloc_conf"])
    pathlib.Path(output).write_text("{\nglobal:\n" + symbols + "local:\n\t*;\n};\n")


{"header": header, "exports": exports}[sys.argv[1]](*sys.argv[2:])
