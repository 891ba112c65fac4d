services:
  db:
    extends: { file: ledger.yml, service: db }
    secrets: [token]

  web:
    image: postgres
    init: true
    command: [httpd, -f, -p, "8000", -h, /run/secrets]
    secrets: [token]
    x-orca-routes:
      - { host: ledger.test, target: 8000, tls: local }

secrets:
  token: { environment: TOKEN }

volumes:
  ledger:
    name: ledger
    x-orca-backup: { target: offsite, schedule: "*/10 * * * * *", keep: { last: 1 } }
