"""SQLAlchemy with psycopg 3: create_all, insert, select, reflection, and Alembic's comparison and operations.

The port is argv[1].
"""

import datetime
import decimal
import sys

import sqlalchemy as sa
import steps
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import orm


class Base(orm.DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "sa_author"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str] = orm.mapped_column(sa.String(40), unique=True)
    born: orm.Mapped[datetime.date | None]
    books: orm.Mapped[list["Book"]] = orm.relationship(back_populates="author")


class Book(Base):
    __tablename__ = "sa_book"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    title: orm.Mapped[str] = orm.mapped_column(sa.Text, index=True)
    price: orm.Mapped[decimal.Decimal | None] = orm.mapped_column(sa.Numeric(10, 2))
    author_id: orm.Mapped[int] = orm.mapped_column(sa.ForeignKey("sa_author.id", ondelete="CASCADE"))
    author: orm.Mapped[Author] = orm.relationship(back_populates="books")


def statements(engine):
    with orm.Session(engine) as session:
        ada = Author(name="Ada", born=datetime.date(1815, 12, 10))
        ada.books = [Book(title=f"Notes {letter}", price=decimal.Decimal("1.50")) for letter in "ABCDEFG"]
        session.add(ada)
        session.commit()
        page = session.scalars(sa.select(Book).where(Book.author_id == ada.id).order_by(Book.title).limit(2).offset(1))
        assert [book.title for book in page] == ["Notes B", "Notes C"]
        joined = sa.select(Author.name, sa.func.count()).join(Book).group_by(Author.name)
        assert [tuple(row) for row in session.execute(joined)] == [("Ada", 7)]
        loaded = session.scalars(sa.select(Author).options(orm.selectinload(Author.books))).one()
        assert len(loaded.books) == 7


def reflection(engine):
    inspector = sa.inspect(engine)
    assert {"sa_author", "sa_book"} <= set(inspector.get_table_names())
    assert inspector.has_table("sa_book") and not inspector.has_table("sa_nothing")
    columns = {column["name"]: column for column in inspector.get_columns("sa_book")}
    assert list(columns) == ["id", "title", "price", "author_id"]
    assert str(columns["price"]["type"]) == "NUMERIC(10, 2)" and columns["price"]["nullable"]
    assert not columns["title"]["nullable"]
    assert inspector.get_pk_constraint("sa_book")["constrained_columns"] == ["id"]
    (key,) = inspector.get_foreign_keys("sa_book")
    assert (key["constrained_columns"], key["referred_table"], key["referred_columns"]) == (
        ["author_id"],
        "sa_author",
        ["id"],
    )
    assert key["options"] == {"ondelete": "CASCADE"}
    (index,) = inspector.get_indexes("sa_book")
    assert (index["name"], index["column_names"], index["unique"]) == ("ix_sa_book_title", ["title"], False)
    (unique,) = inspector.get_unique_constraints("sa_author")
    assert unique["column_names"] == ["name"]
    assert inspector.get_check_constraints("sa_book") == []
    assert inspector.get_table_comment("sa_book") == {"text": None}
    assert inspector.get_view_names() == []
    table = sa.Table("sa_book", sa.MetaData(), autoload_with=engine)
    assert [column.name for column in table.columns] == list(columns)


def alembic_comparison(engine):
    with engine.connect() as connection:
        steps.same(compare_metadata(MigrationContext.configure(connection), Base.metadata), [])


def alembic_upgrade(engine):
    with engine.begin() as connection:
        context = MigrationContext.configure(connection)
        op = Operations(context)
        op.add_column("sa_book", sa.Column("pages", sa.Integer, nullable=False, server_default="1"))
        op.alter_column("sa_book", "price", type_=sa.Numeric(12, 3), nullable=False)
        op.create_unique_constraint("sa_once", "sa_book", ["title", "pages"])
        steps.same(len(compare_metadata(context, Base.metadata)), 3)


def alembic_downgrade(engine):
    with engine.begin() as connection:
        op = Operations(MigrationContext.configure(connection))
        op.drop_constraint("sa_once", "sa_book")
        op.alter_column("sa_book", "price", type_=sa.Numeric(10, 2), nullable=True)
        op.drop_column("sa_book", "pages")
    alembic_comparison(engine)


def main():
    engine = sa.create_engine(
        f"postgresql+psycopg://postgres@127.0.0.1:{sys.argv[1]}/client?options=-c%20statement_timeout%3D60000"
    )
    alembic = [alembic_comparison, alembic_upgrade, alembic_downgrade]
    steps.run([Base.metadata.create_all, statements, reflection, *alembic, Base.metadata.drop_all], engine)
    engine.dispose()


main()
