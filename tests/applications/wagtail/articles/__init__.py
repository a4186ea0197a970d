"""The Django app with the site's page type."""
