"""Commands on a runner's standard input. The MCP server runs its tool calls as such lines too."""
