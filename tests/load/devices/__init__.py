"""Measurements of commands, twins, search and onboarding; `__main__.py` says how to run them."""
