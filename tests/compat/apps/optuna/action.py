"""Five trials of a study."""

import os

import optuna

study = optuna.load_study(study_name="study", storage=os.environ["URL_PSYCOPG2"])
study.optimize(lambda trial: trial.suggest_float("x", -1, 1) ** 2, n_trials=5)
assert len(study.trials) == 5 and study.best_value <= 1
