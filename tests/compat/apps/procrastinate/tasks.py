from procrastinate import App, PsycopgConnector

app = App(connector=PsycopgConnector())


@app.task(name="add")
def add(a, b):
    return a + b
