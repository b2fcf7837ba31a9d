"""The cases. main.rs and more.rs name them, each as a test."""
