//! Tests of the parser. Their tokens are separated by blanks.

use super::*;
use crate::program::{LoopHead, Query, StatementKind, TypeClass};

struct AnyType;

impl Resolver for AnyType {
    fn data_type(&self, name: &TypeName) -> Result<Option<Type>> {
        Ok(Some(if *name == TypeName::Written("record".to_owned()) { Type::RECORD } else { Type::INTEGER }))
    }
    fn array_type(&self, element: Type) -> Result<Type> {
        Ok(element)
    }
    fn check_variable(&self, _: &str, _: Type) -> Result<()> {
        Ok(())
    }
    fn collation(&self, _: &[&str], _: Type) -> Result<u32> {
        Ok(0)
    }
    fn check_syntax(&self, _: &str) -> Result<()> {
        Ok(())
    }
    fn condition(&self, _: &str) -> Vec<String> {
        Vec::new()
    }
}

fn parsed(source: &str) -> Result<Program> {
    let mut start = 0;
    let token = |text: &str| {
        let kind = if text.starts_with(char::is_alphabetic) { TokenKind::Word } else { TokenKind::Symbol };
        let span = start..start + text.len();
        start = span.end + 1;
        Token { kind, text: text.to_owned(), span }
    };
    let parameters = vec![Parameter { names: vec!["n".to_owned()], data_type: Type::INTEGER }];
    let options = Options::default();
    let signature = Signature {
        name: "f".to_owned(),
        parameters,
        returns: Returns::Void,
        is_set: false,
        is_validated: true,
        options,
    };
    parse(source, source.split(' ').map(token).collect(), &signature, &AnyType)
}

#[test]
fn into_is_taken_out_of_a_statement() {
    let program = parsed("begin select 1 into strict n from t ; insert into t values ( n ) ; end").unwrap();
    let texts = Vec::from_iter(program.body.body.iter().map(|statement| match &statement.kind {
        StatementKind::Execute(Query::Static(sql), into) => (sql.statement(), into.is_some()),
        other => panic!("{other:?}"),
    }));
    let blanked = format!("select 1 {}from t", " ".repeat("into strict n ".len()));
    assert_eq!(texts, [(blanked, true), ("insert into t values ( n )".to_owned(), false)]);
}

#[test]
fn inner_names_hide_outer_ones_unless_a_label_qualifies_them() {
    let program = parsed("<< b >> declare n record ; begin for n in 1 .. 2 loop perform n ; end loop ; end").unwrap();
    let StatementKind::Loop(repeated) = &program.body.body[0].kind else { panic!("no loop") };
    let (LoopHead::Integers(range), StatementKind::Perform(sql)) = (&repeated.head, &repeated.body[0].kind) else {
        panic!()
    };
    let record = program.body.variables[0];
    let find = |parts: &[&str]| program.lookup(sql.scope, parts);
    assert_eq!(program.variables[record].data_type.class, TypeClass::Record);
    assert_eq!([find(&["n"]), find(&["f", "n"])], [Some((range.variable, 1)), Some((0, 2))]);
    assert_eq!([find(&["n", "field"]), find(&["b", "n", "field"])], [Some((record, 1)), Some((record, 2))]);
    assert_eq!([find(&["f", "n", "field"]), find(&["b", "found"])], [None, None]);
}

#[test]
fn every_truncated_body_is_an_error() {
    let source = "<< b >> declare c no scroll cursor ( a int ) for select a ; r record ; begin open c ( a := 1 ) ; \
                  fetch absolute 2 from c into r ; r . x [ 1 : 2 ] := 3 ; case n when 1 then exit b ; else null ; end \
                  case ; foreach n slice 1 in array r loop get diagnostics n = row_count ; end loop ; execute n into \
                  n using n ; exception when others then raise using hint = n ; end";
    assert!(parsed(source).is_ok());
    for (end, _) in source.match_indices(' ') {
        assert!(parsed(&source[..end]).is_err(), "{}", &source[..end]);
    }
}

#[test]
fn nesting_is_bounded() {
    let error = parsed(&format!("{}null ;", "begin ".repeat(MAX_NESTING + 1))).unwrap_err();
    assert_eq!(error.get(Item::SqlState), Some(state::STATEMENT_TOO_COMPLEX));
}
