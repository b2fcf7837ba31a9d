"""The cases, by subject. Each is a function that takes the stage."""
