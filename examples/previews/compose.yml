# One file for previews, staging and production. See docs/guides/previews.md.
x-orca-preview:
  domain: preview.localhost

services:
  web:
    build: .
    init: true
    x-orca-routes: ["${HOST}:80"]
    deploy:
      update_config: {monitor: 1s}
