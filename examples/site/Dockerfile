# Replace this with the Dockerfile of your application.
FROM orca/demo
CMD ["whoami", "--port", "8000"]
