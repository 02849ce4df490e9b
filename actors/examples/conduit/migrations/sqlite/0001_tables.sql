CREATE TABLE users (
    id integer PRIMARY KEY AUTOINCREMENT,
    email text NOT NULL UNIQUE,
    username text NOT NULL UNIQUE,
    password_hash text NOT NULL,
    token_version integer NOT NULL DEFAULT 0,
    bio text,
    image text
);

CREATE TABLE follows (
    follower_id integer NOT NULL REFERENCES users,
    author_id integer NOT NULL REFERENCES users,
    PRIMARY KEY (follower_id, author_id)
);

CREATE TABLE articles (
    id integer PRIMARY KEY AUTOINCREMENT,
    slug text NOT NULL UNIQUE,
    title text NOT NULL,
    description text NOT NULL,
    body text NOT NULL,
    author_id integer NOT NULL REFERENCES users,
    created_at text NOT NULL,
    updated_at text NOT NULL
);
CREATE INDEX articles_by_author ON articles (author_id);

CREATE TABLE tags (
    article_id integer NOT NULL REFERENCES articles ON DELETE CASCADE,
    name text NOT NULL,
    PRIMARY KEY (article_id, name)
);
CREATE INDEX tags_by_name ON tags (name);

CREATE TABLE favorites (
    article_id integer NOT NULL REFERENCES articles ON DELETE CASCADE,
    user_id integer NOT NULL REFERENCES users,
    PRIMARY KEY (article_id, user_id)
);

CREATE TABLE comments (
    id integer PRIMARY KEY AUTOINCREMENT,
    article_id integer NOT NULL REFERENCES articles ON DELETE CASCADE,
    author_id integer NOT NULL REFERENCES users,
    body text NOT NULL,
    created_at text NOT NULL
);
CREATE INDEX comments_by_article ON comments (article_id);
