# SPDX-License-Identifier: Apache-2.0
# The settings of tools/build-docs. hooks.py supplies the pages and the navigation.
site_name: Ringpost
docs_dir: ../../docs
site_dir: ../../build-docs/site
strict: true
use_directory_urls: false
hooks: [hooks.py]
validation:
  links: {anchors: warn, unrecognized_links: warn}
not_in_nav: "*"

theme:
  name: material
  # A reader's browser contacts no other host.
  font: false
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
extra_css: [style.css]

plugins:
  # A search for per_peer has to find links.per_peer too.
  - search: {separator: '[\s\-.,:()=/\[\]]+'}
  - mkdocstrings:
      handlers:
        python:
          paths: [../../lib/sdk/python]
          options:
            filters: ["!^_"]
            inherited_members: true
            members_order: source
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            # Several arguments may share one description.
            docstring_options: {warnings: false}
            docstring_section_style: list

# These extensions read Markdown as GitHub does.
markdown_extensions:
  - mdx_truly_sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
