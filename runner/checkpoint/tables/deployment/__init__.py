"""What an apply must know about the stored schedules."""
