"""A task that adds two numbers."""

from pydantic import BaseModel
from taskq import Task, TaskRegistry


class Terms(BaseModel):
    a: int
    b: int


class Total(BaseModel):
    total: int


async def add(terms: Terms) -> Total:
    return Total(total=terms.a + terms.b)


registry = TaskRegistry((Task(name="add", queue="sums", input_model=Terms, output_model=Total, handler=add),))
