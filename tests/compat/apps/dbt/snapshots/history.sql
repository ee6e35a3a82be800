{% snapshot history %}
{{ config(unique_key='id', strategy='check', check_cols=['state']) }}
SELECT * FROM {{ ref('staged') }}
{% endsnapshot %}
