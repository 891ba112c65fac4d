# A failover loses writes, so this database is separate from those that must never lose one.
services:
  db:
    extends: { file: stack.yml, service: postgres }
    ports: !override ["5433:5432"]
    volumes: !override ["ledger:/var/lib/postgresql/data"]

volumes:
  ledger:
    name: ledger
    x-orca-standby: { interval: 5s, failover: auto }
