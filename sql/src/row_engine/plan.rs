//! The plan of a statement that the row engine runs. PURE.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, Sequence, Table,
    error::{SqlError, SqlResult},
    expression, learned,
    name::quoted,
    names,
    system::oids,
    types::{ColumnType, PgType},
};
use pg::{Kind, Statement, WriteKind};

use crate::{dml::conflict::Arbiters, session::step::Field};

/// A statement, analysed against one catalog.
#[derive(Debug)]
pub struct RowPlan {
    /// The statements in WITH that change rows, then the statement itself; the same for each statement that rules make of it.
    pub parts: Vec<Part>,
    /// The result's columns; `None` when it has none.
    pub fields: Option<Vec<Field>>,
    /// Types of the parameters.
    pub parameters: Vec<PgType>,
    /// The tables that it names, with their oids in the statement.
    pub tables: Vec<(u32, Table)>,
    /// Of those whose rows are not only their own: oids of the tables that have them.
    pub families: HashMap<u32, Vec<u32>>,
    /// Sequences that it reads like tables, the same.
    pub sequences: Vec<(u32, Sequence)>,
    /// System tables that it reads.
    pub system: Vec<pg::SystemColumns>,
    /// The client's statement: what its names mean is looked up once more when a function has changed the schema.
    pub sql: Arc<str>,
    /// The catalog it was made for.
    pub catalog: Arc<CatalogSnapshot>,
    /// Some function gives another value each time, or does more than compute.
    pub volatile: bool,
    /// Some function asks the session for something.
    pub asks: bool,
    /// It makes rows out of nothing: how many is not known.
    pub makes_rows: bool,
    /// It runs functions or triggers of users, which may read and write any of its tables.
    pub calls: bool,
    /// It locks the rows that it picks.
    pub locks: bool,
    /// What the client is told.
    pub told: Told,
}

/// What a client is told of a statement.
#[derive(Debug, Default)]
pub struct Told {
    /// The part whose rows it is; `None`: rules have left nothing of the statement.
    pub part: Option<usize>,
    /// What CommandComplete says of CALL and DO.
    pub tag: Option<&'static str>,
    /// Which write it is.
    pub kind: Option<WriteKind>,
    /// Why rules keep COPY from running it.
    pub no_copy: Option<SqlError>,
}

/// One of the statements that a statement consists of.
#[derive(Debug)]
pub struct Part {
    /// What it says.
    pub statement: Statement,
    /// The places where it reads tables.
    pub scans: Vec<pg::Scan>,
    /// What it writes; `None` for a query.
    pub change: Option<RowChange>,
    /// It sees what the parts before it have written: a statement of a rule begins with it.
    pub apart: bool,
    /// It reads `ctid`.
    pub reads_locators: bool,
}

/// A write.
#[derive(Clone, Debug)]
pub struct RowChange {
    /// Of which kind.
    pub kind: WriteKind,
    /// The table.
    pub table: Table,
    /// Its oid in the statement.
    pub oid: u32,
    /// The tables whose rows it may write: itself, or its partitions, or those that inherit from it too.
    pub members: Vec<(u32, Table)>,
    /// Positions of the columns that SET names.
    pub assigned: Vec<usize>,
    /// ON CONFLICT: by what rows meet, and whether it is DO UPDATE.
    pub conflict: Option<(Arbiters, bool)>,
    /// It has RETURNING.
    pub returns: bool,
    /// What it does to rows.
    pub events: Vec<WriteKind>,
}

fn refused() -> SqlError {
    SqlError::unsupported("such a statement")
}

impl RowPlan {
    /// Analyses a text of one statement. `declared` are the types of parameters that the client said. Errors are PostgreSQL's; 0A000 for what
    /// has to wait.
    pub fn new(sql: &str, catalog: &Arc<CatalogSnapshot>, declared: &[PgType], facts: &pg::Facts) -> SqlResult<Self> {
        let mut parsed = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?;
        let (Some(parsed), true) = (parsed.pop(), parsed.is_empty()) else { return Err(refused()) };
        // A client may declare a parameter with a type that the text does not name.
        let types = declared.iter().filter_map(|pg_type| catalog.object(pg::oids::object_of(pg_type.oid())?));
        let spoken = types.fold(sql.to_owned(), |text, known| text + "\n" + &quoted(&known.name));
        let names = names::of(&spoken, catalog)?;
        match parsed.kind() {
            Kind::Code => return Self::of_code((&parsed, sql), names, catalog, facts),
            Kind::Rows => {}
            _ => return Err(refused()),
        }
        let oid = |declared: &PgType| if *declared == PgType::Unknown { 0 } else { declared.oid() };
        let declared: Vec<u32> = declared.iter().map(oid).collect();
        let ruled = Statement::by_rules(&parsed, Arc::clone(&names), &declared, true, facts);
        if let Some((products, types, no_copy)) = ruled.map_err(|error| SqlError::located(error, sql))? {
            let mut plan = Self::by_rules(products, catalog, sql)?;
            let unused = types.iter().skip(plan.parameters.len());
            plan.parameters.extend(unused.map(|oid| PgType::from_oid(*oid).unwrap_or(PgType::Unknown)));
            let told = Told { kind: parsed.write_kind(), no_copy: no_copy.map(SqlError::from), ..plan.told };
            return Ok(RowPlan { told, ..plan });
        }
        let statement = Statement::new(&parsed, names, &declared, true, facts);
        let statement = statement.map_err(|error| SqlError::located(error, sql))?;
        let tag = parsed.is_call().then_some("CALL");
        if statement.parameters().iter().any(|oid| PgType::from_oid(*oid).is_none()) {
            return Err(SqlError::unsupported("a parameter of such a type"));
        }
        let plan = Self::shown(statement, catalog, sql)?;
        let fields = plan.fields.clone();
        let is_void = |field: &Field| field.column_type.pg_type == PgType::Void;
        let fields = fields.filter(|fields| tag.is_none() || !fields.iter().all(is_void));
        Ok(RowPlan { told: Told { tag, ..plan.told }, fields, ..plan })
    }

    /// A text whose names cover a table, its triggers and all that they use.
    pub fn text_of_triggers(table: &Table) -> String {
        format!("DELETE FROM {}.{}", quoted(&table.schema), quoted(&table.name))
    }

    /// A plan that does nothing itself, and in which the triggers of [`RowPlan::text_of_triggers`] can fire.
    pub fn of_triggers(sql: &Arc<str>, catalog: &Arc<CatalogSnapshot>, facts: &pg::Facts) -> SqlResult<Self> {
        let nothing = pg::parse("SELECT")?.pop().ok_or_else(refused)?;
        let statement = Statement::new(&nothing, names::of(sql, catalog)?, &[], false, facts)?;
        Ok(RowPlan { calls: true, ..Self::over(statement, catalog, Arc::clone(sql))? })
    }

    /// A plan over columns may exist: the statement is one part, reads only stored tables, and runs no function of a user.
    pub fn may_use_columns(&self) -> bool {
        let is_plain = matches!(&self.parts[..], [Part { apart: false, statement, .. }] if statement.is_plain());
        // Functions over columns do not know the triggers around their statement.
        let needs_scope =
            self.parts.iter().any(|part| part.statement.functions().any(|name| name == "pg_trigger_depth"));
        is_plain && !needs_scope && !self.calls && self.system.is_empty() && self.sequences.is_empty()
    }

    /// The constraints of a domain apply to some parameter.
    pub fn has_domain_parameters(&self) -> bool {
        self.parameters.iter().any(|pg_type| self.catalog.has_domain(pg_type.oid()))
    }

    /// The plan of an analysed statement with the columns that the client gets.
    pub fn shown(statement: Statement, catalog: &Arc<CatalogSnapshot>, sql: &str) -> SqlResult<Self> {
        let gives = statement.write().is_none_or(|write| write.returns);
        let columns = statement.columns();
        let plan = Self::over(statement, catalog, sql.into())?;
        let fields = if gives { Some(fields(columns, &plan)?) } else { None };
        Ok(RowPlan { fields, ..plan })
    }

    /// What rules have made of a write: statements that run one after the other.
    fn by_rules(products: Vec<(Statement, bool)>, catalog: &Arc<CatalogSnapshot>, sql: &str) -> SqlResult<Self> {
        let mut whole = RowPlan {
            parts: Vec::new(),
            fields: None,
            parameters: Vec::new(),
            tables: Vec::new(),
            families: HashMap::new(),
            sequences: Vec::new(),
            system: Vec::new(),
            sql: sql.into(),
            catalog: Arc::clone(catalog),
            volatile: true,
            asks: false,
            makes_rows: false,
            calls: false,
            locks: false,
            told: Told::default(),
        };
        for (statement, told) in products {
            let mut plan = Self::shown(statement, catalog, sql)?;
            plan.parts.iter_mut().take(1).for_each(|first| first.apart = true);
            whole.parts.append(&mut plan.parts);
            if told {
                whole.told.part = Some(whole.parts.len() - 1);
                whole.fields = plan.fields;
            }
            if plan.parameters.len() > whole.parameters.len() {
                whole.parameters = plan.parameters;
            }
            whole.tables.extend(plan.tables);
            whole.families.extend(plan.families);
            whole.sequences.extend(plan.sequences);
            whole.system.extend(plan.system);
            whole.asks |= plan.asks;
            whole.makes_rows |= plan.makes_rows;
            whole.calls |= plan.calls;
            whole.locks |= plan.locks;
        }
        whole.tables.sort_by_key(|(oid, _)| *oid);
        whole.tables.dedup_by_key(|(oid, _)| *oid);
        whole.sequences.sort_by_key(|(oid, _)| *oid);
        whole.sequences.dedup_by_key(|(oid, _)| *oid);
        whole.system.sort_by_key(|table| table.oid);
        whole.system.dedup_by_key(|table| table.oid);
        Ok(whole)
    }

    /// DO: a function that is there for this statement alone.
    fn of_code(
        (parsed, sql): (&pg::Parsed, &str),
        names: Arc<pg::Names>,
        catalog: &Arc<CatalogSnapshot>,
        facts: &pg::Facts,
    ) -> SqlResult<Self> {
        let mut names = Arc::unwrap_or_clone(names);
        let call = names.add_code(parsed)?;
        let call = pg::parse(&call)?.pop().ok_or_else(refused)?;
        let statement = Statement::new(&call, Arc::new(names), &[], false, facts)?;
        let plan = Self::over(statement, catalog, sql.into())?;
        Ok(RowPlan { told: Told { tag: Some("DO"), ..plan.told }, fields: None, ..plan })
    }

    /// The plan of an analysed statement, which is or belongs to `sql`.
    pub fn over(statement: Statement, catalog: &Arc<CatalogSnapshot>, sql: Arc<str>) -> SqlResult<Self> {
        let system = statement.system_tables();
        let is_system = |oid: u32| system.iter().any(|table| table.oid == oid);
        let known = |oid: u32| {
            let (schema, name) = statement.names().relation(oid)?;
            catalog.table(schema, name).cloned()
        };
        let fires = |write: &pg::Write| {
            let tables = [vec![write.table], statement.names().family(write.table)].concat();
            // A row that moves between partitions is deleted and inserted.
            let moves = write.kind == WriteKind::Update && statement.routes();
            let mut kinds = write.events.iter().chain([WriteKind::Delete, WriteKind::Insert].iter().filter(|_| moves));
            kinds.any(|kind| tables.iter().any(|table| statement.names().may_fire(*table, (*kind).into())))
        };
        let writes = statement.before().into_iter().filter_map(|part| part.write()).chain(statement.write());
        let calls = statement.calls_users() || writes.collect::<Vec<_>>().iter().any(fires);
        let mut relations: BTreeSet<u32> =
            if calls { statement.names().tables().collect() } else { statement.relations() };
        let families: HashMap<u32, Vec<u32>> = relations
            .iter()
            .map(|oid| (*oid, statement.names().family(*oid)))
            .filter(|(oid, family)| family.as_slice() != [*oid])
            .collect();
        relations.extend(families.values().flatten());
        let (mut tables, mut sequences) = (Vec::new(), Vec::new());
        for oid in relations.into_iter().filter(|oid| !is_system(*oid) && pg::oids::object_of(*oid).is_none()) {
            let sequence = || pg::oids::id_of(oid).and_then(|id| catalog.sequence(id)).cloned();
            match (known(oid), sequence()) {
                (Some(table), _) => tables.push((oid, table)),
                (None, Some(sequence)) => sequences.push((oid, sequence)),
                (None, None) => return Err(refused()),
            }
        }
        // Functions have variables of types that are none of clients.
        let parameter = |oid: &u32| PgType::from_oid(*oid).unwrap_or(PgType::Unknown);
        let parameters = statement.parameters().iter().map(parameter).collect();
        let volatile = statement.is_volatile();
        let asks = statement.functions().any(pg::own::is_sessions);
        let locks = statement.locks_rows();
        let makes_rows = statement.functions().any(|name| name == "generate_series");
        let (mut parts, kind) = (Vec::new(), statement.write().map(|write| write.kind));
        for statement in statement.before().into_iter().chain([statement]) {
            let change = statement
                .write()
                .filter(|write| !write.instead)
                .map(|write| RowChange::new(write, &tables, &families))
                .transpose()?;
            let (scans, reads_locators) = (statement.scans(), statement.reads_locators());
            parts.push(Part { scans, statement, change, apart: false, reads_locators });
        }
        Ok(RowPlan {
            told: Told { part: Some(parts.len() - 1), kind, ..Told::default() },
            parts,
            fields: None,
            parameters,
            tables,
            families,
            sequences,
            system,
            sql,
            catalog: Arc::clone(catalog),
            volatile,
            asks,
            makes_rows,
            calls,
            locks,
        })
    }

    /// 55000 when the statement itself reads a materialized view without rows.
    pub fn check_populated(&self) -> SqlResult<()> {
        let is_read = |oid: &u32| self.parts.iter().any(|part| part.scans.iter().any(|scan| scan.table == *oid));
        let unpopulated = self.tables.iter().filter(|(_, table)| table.family.materialized == Some(false));
        unpopulated.filter(|(oid, _)| is_read(oid)).try_for_each(|(_, table)| table.check_populated())
    }

    /// The table with this oid in the statement.
    pub fn table(&self, oid: u32) -> Option<&Table> {
        self.tables.iter().find(|(known, _)| *known == oid).map(|(_, table)| table)
    }

    /// What it writes, in WITH and itself.
    pub fn changes(&self) -> impl Iterator<Item = &RowChange> {
        self.parts.iter().filter_map(|part| part.change.as_ref())
    }

    /// The part that the client is told of.
    pub fn main(&self) -> Option<&Part> {
        self.parts.get(self.told.part?)
    }

    /// What the statement itself writes.
    pub fn change(&self) -> Option<&RowChange> {
        self.main()?.change.as_ref()
    }
}

impl RowChange {
    fn new(write: pg::Write, tables: &[(u32, Table)], families: &HashMap<u32, Vec<u32>>) -> SqlResult<Self> {
        let table = tables.iter().find(|(oid, _)| *oid == write.table);
        let (_, table) = table.ok_or_else(|| SqlError::unsupported("a change of a system table"))?;
        table.check_changeable()?;
        let visible: Vec<usize> = table.visible().map(|(at, _)| at).collect();
        let arbiters = |conflict: pg::Conflict| {
            let is_named = |name: &String| conflict.arbiters.contains(name);
            let special = table.special_indexes.iter().filter(|index| is_named(&index.name)).map(|index| index.id);
            let key = table.primary_key.as_ref().is_some_and(is_named);
            let indexes = table.indexes.iter().filter(|index| is_named(&index.name));
            let deferrable = indexes.clone().filter(|index| index.is_deferrable()).map(|index| index.id).min();
            let ids = indexes.map(|index| index.id).chain(special);
            let indexes = ids.filter(|id| deferrable.is_none_or(|first| *id < first)).collect();
            (Arbiters { key, indexes, has_deferrable: deferrable.is_some() }, conflict.updates)
        };
        let members = families.get(&write.table).filter(|_| write.descends);
        let members = members.map_or_else(|| vec![write.table], Vec::clone);
        Ok(RowChange {
            kind: write.kind,
            table: Arc::clone(table),
            oid: write.table,
            members: tables.iter().filter(|(oid, _)| members.contains(oid)).cloned().collect(),
            assigned: write.updated.iter().filter_map(|at| visible.get(*at).copied()).collect(),
            conflict: write.conflict.map(arbiters),
            returns: write.returns,
            events: write.events,
        })
    }
}

impl RowChange {
    /// The write as triggers see it.
    pub fn event(&self, kind: WriteKind) -> pg::Event {
        let updated = self.assigned.iter().filter_map(|at| self.table.visible().position(|(known, _)| known == *at));
        pg::Event { relation: self.oid, operation: kind.into(), updated: updated.collect() }
    }

    /// It sets columns by which partitions are told apart.
    pub fn moves_rows(&self) -> bool {
        let keys = self.members.iter().filter_map(|(_, member)| member.family.partition.as_ref());
        let keys: BTreeSet<String> = keys.flat_map(|partition| expression::columns_of(&partition.constraint)).collect();
        self.assigned.iter().any(|at| keys.contains(&self.table.columns[*at].name))
    }

    /// The same for one of its members, alone.
    pub fn of_member(&self, oid: u32) -> SqlResult<Self> {
        let member = self.members.iter().find(|(known, _)| *known == oid);
        let (oid, table) = member.ok_or_else(|| SqlError::internal("a written row is in no table of its statement"))?;
        let place = |at: &usize| table.position(&self.table.columns[*at].name);
        let arbiters = |(arbiters, updates): &(Arbiters, bool)| (arbiters.of_member(&self.table, table), *updates);
        Ok(RowChange {
            table: Arc::clone(table),
            oid: *oid,
            members: vec![(*oid, Arc::clone(table))],
            assigned: self.assigned.iter().filter_map(place).collect(),
            conflict: self.conflict.as_ref().map(arbiters),
            events: self.events.clone(),
            ..*self
        })
    }
}

fn fields(columns: Vec<pg::Column>, plan: &RowPlan) -> SqlResult<Vec<Field>> {
    // Clients know no type of a view's rows either, and no composite type with a table's row in it.
    let is_known = |oid: u32| pg::oids::object_of(oid).is_none() || learned::row(oid).is_some();
    let field = |column: pg::Column| {
        // The type of a table's rows is known by no other name.
        let row = if pg::types::is_array(column.oid) { pg::oid::RECORD_ARRAY } else { pg::oid::RECORD };
        let known = PgType::from_oid(column.oid).filter(|_| is_known(column.oid));
        let pg_type = known.or_else(|| PgType::from_oid(row)).ok_or_else(refused)?;
        let field = Field::computed(column.name, ColumnType { pg_type, type_mod: column.type_mod });
        let origin = column.origin.and_then(|(oid, at)| {
            let (_, table) = plan.tables.iter().find(|(known, _)| *known == oid)?;
            let (_, column) = table.visible().nth(at)?;
            Some((oids::of(table.id), i16::try_from(column.id).ok()?))
        });
        let (table_oid, column_id) = origin.unwrap_or_default();
        Ok(Field { table_oid, column_id, ..field })
    };
    columns.into_iter().map(field).collect()
}
