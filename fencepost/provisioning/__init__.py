"""Creates and converts cluster directories, for `init`, `join`, `grow`, `restore`, `migrate` and `voter prepare`."""
