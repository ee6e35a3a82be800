ALTER TABLE book DROP pages, ALTER title TYPE text;
