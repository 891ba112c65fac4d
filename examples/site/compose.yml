# The smallest site with HTTPS. See docs/getting-started.md.
services:
  web:
    build: .
    x-orca-routes:
      - ${DOMAIN:-site.localhost}:8000
    deploy:
      replicas: 3
