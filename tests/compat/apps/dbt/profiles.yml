shop:
  outputs:
    default:
      type: postgres
      host: 127.0.0.1
      port: "{{ env_var('PGPORT') | int }}"
      user: postgres
      password: password
      dbname: postgres
      schema: marts
      threads: 4
