# Only one stack has a network and a published port, because they make a release several times slower.
services:
  web:
    network_mode: !reset null
    ports: ["8000:80"]
