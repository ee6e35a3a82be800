{{ config(materialized='incremental', unique_key='id', incremental_strategy='merge', indexes=[{'columns': ['id'], 'unique': true}]) }}
SELECT * FROM {{ ref('staged') }}
{% if is_incremental() %} WHERE id >= (SELECT max(id) FROM {{ this }}) {% endif %}
