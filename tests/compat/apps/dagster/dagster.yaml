storage:
  postgres:
    postgres_url:
      env: URL
telemetry:
  enabled: false
