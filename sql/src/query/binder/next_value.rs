//! `nextval` of a known sequence over columns: a function that waits, and holds no thread meanwhile. The rows of a batch draw together.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{array::Int64Array, datatypes::DataType};
use async_trait::async_trait;
use catalog::{Sequence, error::SqlError};
use datafusion::{
    common::{DataFusionError, Result},
    logical_expr::{
        ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
        async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl},
    },
};

use crate::query::{failure::external, run::Slot};

#[derive(Debug)]
struct NextValue {
    sequence: Sequence,
    signature: Signature,
}

/// A call of it.
pub fn call(sequence: Sequence) -> Expr {
    let function = NextValue { sequence, signature: Signature::nullary(Volatility::Volatile) };
    AsyncScalarUDF::new(Arc::new(function)).into_scalar_udf().call(Vec::new())
}

impl PartialEq for NextValue {
    fn eq(&self, other: &Self) -> bool {
        self.sequence.id == other.sequence.id
    }
}

impl Eq for NextValue {}

impl Hash for NextValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sequence.id.hash(state);
    }
}

impl ScalarUDFImpl for NextValue {
    fn name(&self) -> &str {
        "nextval"
    }
    fn signature(&self) -> &Signature {
        &self.signature
    }
    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int64)
    }
    /// 0A000: the expression stands in a place where nothing can wait.
    fn invoke_with_args(&self, _arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Err(external(SqlError::unsupported("nextval() in this place")))
    }
}

#[async_trait]
impl AsyncScalarUDFImpl for NextValue {
    async fn invoke_async_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let run = {
            let slot = arguments.config_options.extensions.get::<Slot>();
            slot.ok_or_else(|| DataFusionError::Internal("a plan was made without a slot".into()))?.run()?
        };
        let drawn = run.source.backend().sequences.next(&self.sequence, arguments.number_rows).await;
        Ok(ColumnarValue::Array(Arc::new(Int64Array::from(drawn.map_err(external)?))))
    }
}
