"""The in-process task engine, and what it shares with isolated tasks."""
