"""Runs the checks of `.ci/run` and `.ci/campaign`. docs/TESTING.md describes the tiers."""
