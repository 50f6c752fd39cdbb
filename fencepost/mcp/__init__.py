"""The MCP server, which offers CLI commands as tools. Requires the `mcp` extra."""
