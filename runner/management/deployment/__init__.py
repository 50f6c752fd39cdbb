"""Reviews an apply before the owner proposes it; see DESIGN.md."""
