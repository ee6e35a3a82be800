{{ config(materialized='materialized_view', persist_docs={'relation': true}) }}
SELECT customer, sum(amount) AS total FROM {{ ref('ledger') }} GROUP BY customer
