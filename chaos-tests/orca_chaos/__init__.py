"""Runs real databases on a cluster under random faults, and checks that no acknowledged write is lost."""
